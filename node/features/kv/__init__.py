"""The key-value store.

Read `state.py` first; `api.py` has the routes.
"""
