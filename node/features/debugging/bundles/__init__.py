"""Debug bundles: export an execution as one file, with placeholders for all values that are not selected.

Start with `api.py`. The file format and redaction are in `format/`.
"""
