"""Connections: the settings and credentials with which steps and triggers reach external systems.

Start with `api.py`. `edits.py` and `validation.py` turn a request into a connection, and `state.py` stores it. At run
time, `provider.py` decrypts it and `egress.py` limits what it may reach. `connection_tester.py` runs connection tests.
"""
