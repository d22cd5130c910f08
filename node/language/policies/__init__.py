"""Step and workflow policies: retries, timeouts, limits, resources, node labels and regions.

Start with `policy.py`, which parses them.
"""
