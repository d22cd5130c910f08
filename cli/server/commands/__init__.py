"""The commands of cli/server, one module for each `thaiyyal-node` command. Start with start.py."""
