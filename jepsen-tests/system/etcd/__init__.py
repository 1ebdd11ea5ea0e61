"""etcd's API and its clients."""
