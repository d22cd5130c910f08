"""Execution statistics and resource usage.

Start with `api.py`. `queries.py` collects the data on the leader, and `summary.py` aggregates it.
"""
