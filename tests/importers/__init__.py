"""Imports and runs workflows from other engines, and compares the results with those engines.

Start with `runner.py`. The `*_itself.py` modules run the original engines, and the `*_numbers.py` modules supply the
coverage statistics for docs/reference/importers.md.
"""
