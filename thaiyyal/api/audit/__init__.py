"""Client calls for auditing.

Start with `log.py` (`client.audit`). `streams.py` is `client.audit.streams`, and `compliance.py` is
`client.compliance`.
"""
