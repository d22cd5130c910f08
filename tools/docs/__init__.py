"""Generators of the tables and pages of the manual that are derived from the code."""
