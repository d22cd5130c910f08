"""The implementations of the built-in step types of language version 2.

Start with `expression_steps.py` for conditions and arrays, and `control.py` for waits, guards and loops.
`step_types.py` in the parent package registers them.
"""
