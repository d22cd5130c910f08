"""The `thaiyyal-node privacy` command, in data.py."""
