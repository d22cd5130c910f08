"""The commands of cli/about, one module for each `thaiyyal-node` command. Start with version.py."""
