"""The `thaiyyal-node cluster regions list` command, in regions.py."""
