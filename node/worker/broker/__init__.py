"""Authorizes and serves the requests of steps for secrets, identities and connections.

Read `access_broker.py` first. `runner_requests.py` and `access_hints.py` handle the messages of runners.
`secret_stores.py` reads the configuration of external secret stores.
"""
