"""The `thaiyyal-node workflows optimizations` command, in optimize.py."""
