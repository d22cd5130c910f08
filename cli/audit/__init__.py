"""The `audit` and `compliance` commands. Start with commands/audit.py.

segments.py          `audit status`, `seal` and `prove`
streams.py           `audit streams`
verification.py      `audit verify`, which works offline
ca_certificates.py   the `--ca` option
"""
