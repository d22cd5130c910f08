"""The commands of cli/cluster, one module for each `thaiyyal-node` command. Start with status.py."""
