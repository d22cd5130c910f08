"""The commands of cli/triggers, one module for each `thaiyyal-node` command. Start with schedules.py."""
