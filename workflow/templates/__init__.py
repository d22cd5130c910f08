"""Templates: workflows that run as they are, with the places in them that a person fills in. Pure.

`template.py` reads the folder of one.
"""
