"""The commands of cli/workflows, one module for each `thaiyyal-node` command. Start with workflows.py."""
