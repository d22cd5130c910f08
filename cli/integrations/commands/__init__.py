"""The commands of cli/integrations, one module for each `thaiyyal-node` command. Start with integrations.py."""
