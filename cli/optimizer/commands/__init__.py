"""The `thaiyyal-node optimize` command, in optimize.py."""
