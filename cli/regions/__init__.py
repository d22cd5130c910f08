"""The `regions` command, which shows, drains and drills regions.

Start with commands/regions.py. output.py formats the table and the status lines.
"""
