"""User-facing descriptions of the language, for the editor, the JSON Schema and docs/reference/language/README.md.

Start with `entry.py` for the data model and `steps.py` for the list of step types. Nothing here affects what a workflow
may contain or what it does.
"""
