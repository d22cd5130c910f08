"""Workflows of other engines as ours, each with a report of what has come along. Pure: nothing of a file is run.

`reading.py` is the entry, and `report.py` has what an import gives. Each engine has a folder, whose `imported` takes
the parsed file.
"""
