"""Benchmarks of engine components in isolation. Run one with `python -m benchmarks.components.NAME`."""
