"""Template catalogues, the gallery, and workflows that are created from templates.

Start with `gallery.py`, which looks up the templates that a caller can see. `catalogue_sync.py` adds and refreshes
catalogues, using a subprocess (`fetch_process.py`) to fetch and verify them. `format/` defines the file formats.
`instantiation/` tests templates and creates and updates workflows. `publishing/` supports `templates publish`.
"""
