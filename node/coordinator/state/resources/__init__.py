"""The objects that users store: workflows and their releases, packages, payloads, secrets and connections.

Read `workflows.py` first.
"""
