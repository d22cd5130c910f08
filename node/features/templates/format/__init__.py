"""Templates: workflows that run as they are, with the places in them that a person fills in. Pure.

`template.py` reads the folder of one. `index.py` is `catalogue.json`; `packed.py` makes of a catalogue what nodes keep,
with a card for each template (`cards.py`) and the words that find it (`search.py`).
"""
