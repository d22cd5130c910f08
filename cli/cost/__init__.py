"""The subcommands of `thaiyyal-node cost report`. Start with `report.py`, which defines the command group."""
