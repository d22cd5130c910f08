"""The commands of cli/debugging, one module for each `thaiyyal-node` command. Start with debug.py."""
