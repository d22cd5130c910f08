"""The `thaiyyal-node cost` command, in cost.py."""
