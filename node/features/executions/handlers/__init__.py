"""Queries and updates, which read and change the state of a running workflow function."""
