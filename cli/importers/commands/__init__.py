"""The `thaiyyal-node import` command, in import.py."""
