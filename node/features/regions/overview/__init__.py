"""The overview of all regions.

Read `collector.py` first: it gathers the data. `summary.py` combines it, and `responses.py` shapes it for the API.
"""
