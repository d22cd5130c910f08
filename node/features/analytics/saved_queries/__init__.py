"""A tenant's saved queries and dashboards.

Start with `state.py`.
"""
