"""The commands of `cost`."""
