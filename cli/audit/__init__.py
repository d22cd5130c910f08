"""The `audit` commands. Start with commands/audit.py.

segments.py          `audit status`, `finalize` and `prove`
streams.py           `audit streams`
verification.py      `audit verify`, which works offline
ca_certificates.py   the `--ca` option
"""
