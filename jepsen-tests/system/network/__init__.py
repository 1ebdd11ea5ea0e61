"""UDP behind NAT, faulty network cards and firewalls, with real nftables."""
