"""The state of cost accounting: usage and node uptime. Read `usage.py` first."""
