"""The state of cost accounting: usage, node uptime, prices and budgets. Read `usage.py` first."""
