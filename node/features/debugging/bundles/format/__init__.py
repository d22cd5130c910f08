"""The debug bundle format: one execution and its children, exported from a cluster (docs/guides/debug-bundles.md).

Start with `bundle.py`, the in-memory form, and `file.py`, the file layout. `builder.py` creates a bundle,
`redaction.py` replaces its values with placeholders, and `reader.py` runs recording jobs on it.
"""
