"""Pure functions that convert history records into table rows.

Start with `timeline.py`, which interprets the journal. `rows.py` builds the rows from it.
"""
