"""The commands under `thaiyyal-node templates`."""
