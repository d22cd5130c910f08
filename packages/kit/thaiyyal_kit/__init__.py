"""What the packages of this repository share. It is built into each of their wheels.

`tls.py` has the fields `tls` and `ca`, `bounds.py` the size of results, `values.py` exact numbers and dates.
`pools.py` keeps sessions, `keys.py` names writes, `sql/` has what all SQL databases have in common.
`sockets.py` dials, `files.py` has contents. Only `web.py` (HTTP) and `webhooks.py` need a library.
"""
