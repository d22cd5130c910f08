"""Compatibility with the API of the original Thaiyyal server.

Start with `api.py`. `clients.py` and `queries.py` store that server's HTTP client configurations.
"""

STABLE_ID = "original"
