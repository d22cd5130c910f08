"""The process of one node: its settings, startup, shutdown and signal handling.

Read `peer.py` first. It has the order in which a node starts and stops. `main.py` runs it as a process. `assembly.py`
creates the components, and `network.py`, `voter.py` and `worker.py` each assemble a group of them. `lifecycle.py`
closes them. `bootstrap.py` creates the node's identity on its first start.
"""
