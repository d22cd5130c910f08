"""The commands of cli/executions, one module for each `thaiyyal-node` command. Start with run.py."""
