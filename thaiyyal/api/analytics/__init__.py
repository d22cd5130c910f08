"""The calls of `client.analytics`. Start with `queries.py`. Export and import are in `files.py`."""
