"""Checks the accuracy of predictions, what-if simulations (`what_if.py`), and ETAs (`ends.py`).

Start with `__main__.py`, which evaluates predictions on public data.
"""
