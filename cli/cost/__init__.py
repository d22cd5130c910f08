"""The subcommands of `thaiyyal-node cost`. Start with `report.py`, which defines the command group."""
