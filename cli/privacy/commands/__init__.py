"""The `thaiyyal-node data` command, in data.py."""
