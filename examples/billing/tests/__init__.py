"""Run these tests with `pytest`. They need no node."""
