"""The implementations of the built-in step types of language version 2.

Start with `expression_steps.py` for conditions and arrays, and `control.py` for waits, guards and loops.
`node/language/v2/step_types.py` registers them.
"""
