"""Parsing and validation of API requests.

Start with `bodies.py`, which decodes JSON bodies. `uploads.py` streams large bodies. `idempotency.py` and
`privacy_headers.py` read headers. `short_ids.py` and `workflow_names.py` resolve path parameters.

`request.py` defines the request, and `body_receiver.py` reads its body within the limits. `query_parameters.py` parses
the query string, and `consistency.py` declares one of its parameters. `signal_digest.py` hashes a signal.
"""
