"""The `thaiyyal-node workflows import` command, in import.py."""
