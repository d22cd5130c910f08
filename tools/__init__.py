"""Generators of the documentation and code that are derived from other sources."""
