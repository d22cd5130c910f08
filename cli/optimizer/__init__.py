"""The subcommands of `optimize`, and their output. Read `suggestions.py` first."""
