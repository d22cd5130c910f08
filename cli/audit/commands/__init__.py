"""The commands of cli/audit, one module for each `thaiyyal-node` command. Start with audit.py."""
