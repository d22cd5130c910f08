"""Loads typical durations from the analytics tables into the leader, which uses them for ETAs.

Read `service.py` first. `analytics_queries.py` has the SQL.
"""
