"""Rows leave and come: export, foreign logs, and the files for a copy elsewhere."""
