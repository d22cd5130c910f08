"""The overview of all regions.

Read `collector.py` first: it gathers the data. `summary.py` combines it, and `render.py` turns it into JSON.
"""
