"""The files in kv-server/monitoring."""
