"""Language support for step packages, based only on their descriptions and never on their code.

Start with `descriptions.py`. `pins.py` selects the package versions of a workflow, and `steps.py` turns a package's
steps into step types.
"""
