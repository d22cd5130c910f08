"""The `thaiyyal-node approvals` commands, in approvals.py."""
