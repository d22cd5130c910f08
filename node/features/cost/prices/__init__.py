"""The price list for node hours and meter units.

Start with `parser.py`, which defines its format.
"""
