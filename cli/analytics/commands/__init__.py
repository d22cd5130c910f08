"""The `thaiyyal-node analytics` command, in analytics.py."""
