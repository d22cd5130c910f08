"""The parts of a runner that load a package, confine its process, and make it a package host.

A host reads the triggers of one package, and describes, tests and replays its code. Start with `server.py`, which
handles the frames from the node (`wire.py`). The node's side is in `node/worker/hosts/`.
"""
