"""Workflow labels, canary releases and rollbacks.

Read `api.py` first. `background.py` runs the canary analysis on the leader.
"""
