"""The package host: the process that reads the triggers of one package, and describes, tests and replays its code.

Start with `server.py`, which handles the frames from the node (`wire.py`, `channel.py`). `trigger_readers.py` runs the
triggers, and `startup.py` starts the process. Runners use `limits.py`, `loading.py` and `shared_connections.py` too.
The node's side is in `node/worker/hosts/`.
"""
