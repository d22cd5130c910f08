"""Validation warnings for language version 2. Start with `checks.py`."""
