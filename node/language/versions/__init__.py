"""Pure functions that compare, diff and merge workflow definitions.

Start with `fingerprint.py`, which decides whether two definitions are the same version. `difference.py` lists the
changes, `calls.py` finds the callers that they break, and `three_way_merge.py` merges definitions. `layout.py`,
`yaml_layout.py` and `yaml_editor.py` write them back while preserving the formatting.
"""
