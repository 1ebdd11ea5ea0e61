"""The Debian package under real systemd, with the commands of the guides."""
