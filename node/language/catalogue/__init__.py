"""What people are told about the language: the editor, the JSON Schema and docs/language.md all read it here.

Nothing here decides what a workflow may hold or what it does.
"""
