"""Benchmarks of single features. Run one with `python -m benchmarks.features.NAME`; its docstring has the options."""
