"""The subcommands of `thaiyyal-node analytics`. Start with `cli/analytics/commands/analytics.py`, which
assembles them.
"""
