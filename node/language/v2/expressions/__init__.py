"""The expressions and templates of language version 2.

Start with `grammar.py`, whose docstring has the grammar. Its parser reads tokens from `tokens.py`, and builds the
result with `closures.py`. `operators.py` and `functions.py` implement the operations.
`numeric_strings.py`, `typed_strings.py` and `missing_fields.py` reject common mistakes.
`scope.py` holds the names and limits of an evaluation, and `templates.py` handles `{{ expression }}`.
"""
