"""The state that protects personal data: key rows, data classes and legal holds. Read `key_rows.py` first."""
