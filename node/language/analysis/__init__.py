"""Static analysis of workflows: warnings, references, shared state, step equivalence and renaming.

Start with `lint.py`, which collects all validation warnings.
"""
