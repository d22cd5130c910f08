"""Runs that are started by webhook deliveries and events.

Start with `routes.py`, which receives them. `queries.py` has its requests to the leader.
"""
