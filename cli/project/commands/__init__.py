"""The commands of cli/project, one module for each `thaiyyal-node` command."""
