"""The `thaiyyal-node decisions` command, in decisions.py."""
