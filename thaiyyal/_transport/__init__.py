"""The private HTTP layer of the client.

Start with `connection.py`, which sends requests and retries them. `endpoints.py` finds credentials through
`credentials.py` and `login_store.py`. `failover.py` and `liveness.py` handle region outages. `payloads.py` transfers
large values, `aborted_uploads.py` closes rejected uploads, and `pending.py` tracks open requests.
`decoding.py` builds dataclasses from responses, and `paging.py` follows cursors. `key_addresses.py` resolves
`WORKFLOW/KEY`, and `addresses.py` parses the address of a node.
"""
