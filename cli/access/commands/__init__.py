"""The commands of cli/access, one module for each `thaiyyal-node` command. Start with access.py."""
