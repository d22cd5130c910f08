"""The `thaiyyal-node workflows optimizations` command, in optimizations.py."""
