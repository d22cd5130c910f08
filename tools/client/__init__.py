"""Generates the parts of the Python client that are not committed. Run `python -m tools.client`.

    thaiyyal/_generated/   result classes, and the methods that send one request
    thaiyyal/_blocking/    `SyncClient` and its sub-APIs

Builds and the Makefile run the generator, so it needs only the standard library. Start with `overlay.py`.

    openapi.json   the part of the OpenAPI document that the client uses; `--snapshot` updates it
    overlay/       the Python names, signatures and docstrings, with one file for each module of the client
    overlay.py     the format of those files
    document.py    reads the snapshot, and translates its schemas to Python types
    snapshot.py    extracts the snapshot from the node's routes
    results.py     renders a result class
    methods.py     renders a method
    modules.py     assembles `thaiyyal/_generated/`
    blocking.py    derives `thaiyyal/_blocking/` from the async classes
    files.py       writes both packages
    source.py      helpers for Python source text
"""
