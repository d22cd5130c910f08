"""Runs the steps of a compiled plan.

Start with `executor.py`. `breakpoints.py` evaluates breakpoints, and `input_digest.py` hashes the requests of read
steps. `redaction.py` and `signed_links.py` define interfaces that the host process implements.
`merged_heartbeats.py` keeps apart the heartbeats of the steps in one task.
"""
