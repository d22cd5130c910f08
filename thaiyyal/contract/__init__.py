"""What a step package is written against, beside `step_type`. It needs nothing but Python.

`fields.py`, `connections.py` and `triggers.py` have what authors use. `describing.py` makes JSON Schema of their
annotations (`hints.py`) and docstrings (`docstrings.py`). `calling.py` fills their parameters with what `plain.py` has
carried to them.
"""
