"""The dead-letter queue: steps that have failed permanently and wait for an operator.

Start with `api.py`. `queries.py` lists, redrives, resolves and purges dead letters on the leader, and `views.py` has
their filters and views.
"""
