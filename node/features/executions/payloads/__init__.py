"""Payloads: large values that are stored outside the Raft log.

Start with `api.py`, which uploads and downloads them. `convert.py` converts between JSON and encoded values, in the
helper processes of `background.py`.
"""
