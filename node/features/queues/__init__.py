"""Queues, circuit breakers, and the worker demand for autoscaling.

Start with `api.py`. `queries.py` has its requests to the leader.
"""
