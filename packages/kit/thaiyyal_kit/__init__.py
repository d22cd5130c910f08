"""Shared code for the packages in this repository. It is included in each of their wheels.

`tls.py` handles the fields `tls` and `ca`, `bounds.py` limits result sizes, and `values.py` converts numbers and dates
exactly. `pools.py` pools sessions, `keys.py` derives idempotency keys, and `sql/` has the code for SQL databases.
`sockets.py` opens sockets, and `files.py` converts file contents.

Only `web.py` (HTTP) and `webhooks.py` need a third-party library.
"""
