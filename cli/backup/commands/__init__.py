"""The commands of cli/backup, one module for each `thaiyyal-node` command. Start with backup.py."""
