"""What `thaiyyal-node analytics` is made of; `cli/commands/analytics.py` puts it together."""
