"""The commands of the README, typed in this checkout."""
