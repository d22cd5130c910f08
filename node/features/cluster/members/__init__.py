"""Cluster membership: members, voters, drains and join tokens.

Start with `api.py`. `openapi.py` has the response schemas.
"""
