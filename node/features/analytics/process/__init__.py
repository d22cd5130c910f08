"""The child processes that read and write the analytics tables.

Start with `server.py`, their entry point. `supervisor.py` starts and monitors them from the node.
"""
