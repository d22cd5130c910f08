"""The analytics files of one node.

Start with `catalog.py`, which records the valid files. Only the ingester process (`ingester.py`) changes them.
"""
