"""The state of cost accounting: usage, node uptime and prices. Read `usage.py` first."""
