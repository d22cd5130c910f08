"""The commands of cli/templates, one module for each `thaiyyal-node` command. Start with templates.py."""
