"""The `thaiyyal-node console` command, in console.py."""
