"""Catalogues of templates, the gallery that they make, and workflows that are made from them.

`gallery.py` gives a caller templates. A catalogue comes in by `renewing.py`, which has a process (`fetching.py`) read
and check it. `using/` tries templates, and makes and updates workflows.
"""
