"""Cluster membership: members, voters, drains and join tokens.

Start with `api.py`. `responses.py` has the response types.
"""
