"""The `thaiyyal-node cost report` command, in cost.py."""
