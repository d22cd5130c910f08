"""Converts the workflows of other engines, and reports what became of each construct.

The package is pure: no code from the imported file is run. Start with `pipeline.py`, the entry point. `report.py`
defines the result. Each engine has a sub-package, whose `imported` function takes the parsed file.
"""
