"""Machines with real systemd and Kubernetes, in unprivileged containers on networks without a way out."""
