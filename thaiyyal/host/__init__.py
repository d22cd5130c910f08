"""The package host: the process that runs the code of one step package. It needs only the standard library.

Start with `server.py`, which handles the frames from the node (`wire.py`, `channel.py`). It runs steps (`steps.py`) and
triggers (`trigger_readers.py`), which share connections (`shared_connections.py`). `startup.py` applies the limits in
`limits.py` and loads the package, and `output.py` captures its output. The node's side is in `node/worker/hosts/`.
"""
