"""Imports the workflow files of other engines, and reports what was converted. Nothing is stored.

Start with `api.py`. `background.py` runs `computing.py` as a subprocess for each file, and `converters/` holds the
conversion logic.
"""

STABLE_ID = "importing"
