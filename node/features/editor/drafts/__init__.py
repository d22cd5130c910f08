"""Drafts: unsaved workflows that the editor stores for each user.

Start with `state.py`, then `api.py`.
"""
