"""The Helm chart (docs/guides/kubernetes.md)."""
