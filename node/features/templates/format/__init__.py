"""The file format of templates and catalogues. This package does no I/O.

A template is a runnable workflow with parameters that a user fills in. Start with `template.py`, which parses a
template folder. `index.py` defines `catalogue.json`. `packed.py` converts a catalogue to the form that nodes store,
with a gallery card for each template (`cards.py`) and a search index (`search.py`).
"""
