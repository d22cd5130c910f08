"""The commands of cli/secrets, one module for each `thaiyyal-node` command. Start with secrets.py."""
