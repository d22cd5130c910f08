"""Traced evaluation of expressions, which records where each part of a value came from.

Start with `traces.py` for the data model, and then read `tracer.py`.
"""
