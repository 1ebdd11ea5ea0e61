"""The Helm chart (docs/KUBERNETES.md)."""
