"""Commands for cluster status, membership, join tokens and certificates. Start with commands/status.py.

member_output.py      the table of members, and the fault tolerance line
"""
