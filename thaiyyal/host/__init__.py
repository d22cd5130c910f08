"""The program inside a host: the process in which the code of one package runs. It needs nothing but Python.

`server.py` takes what its node sends (`wire.py`, `line.py`): calls of steps (`steps.py`), readings of triggers
(`readings.py`), and the connections that both use (`kept.py`). The node's side is `node/worker/hosts/`.
"""
