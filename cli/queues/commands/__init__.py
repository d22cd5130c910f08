"""The commands of cli/queues, one module for each `thaiyyal-node` command. Start with queues.py."""
