"""The `thaiyyal-node regions` command, in regions.py."""
