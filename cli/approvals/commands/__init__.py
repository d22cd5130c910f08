"""The `thaiyyal-node approvals list` command, in decisions.py."""
