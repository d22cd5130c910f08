"""Handles failed steps, and retries them without repeating writes.

Read `failures.py` first, then `dead_letters.py` and `in_doubt_writes.py`.
"""
