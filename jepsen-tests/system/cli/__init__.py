"""The commands of kv-server and kv-client, as the manual gives them."""
