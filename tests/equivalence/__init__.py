"""Checks that two checkouts apply the same logs with the same results.

docs/internals/refactoring.md shows the commands.

`record.py` is the pytest plugin that records logs, `replay.py` applies them with the code of one checkout, and
`__main__.py` compares two checkouts.
"""
