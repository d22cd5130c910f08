"""The `backup`, `restore` and `recover` commands.

Start with commands/backup.py. output.py has the summaries and error handling that they share.
"""
