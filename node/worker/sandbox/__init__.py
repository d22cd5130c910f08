"""Walls: runners in namespaces of their own, for the Python steps of tenants that have rules about connections.

Read `runners.py` first (which task goes to which walled runner), then `turns.py` (who gets a place when there are too
few). `wall.py` builds the command: `launch.py` makes the network, bubblewrap all the rest, from `view.py` (what is
there to read), `folders.py` (to write) and `system_calls.py`. `inside.py` is what a runner does differently behind a
wall; `hatch.py` takes its sockets, `values.py` serves it big values. What arrives at those sockets is not decided here,
but in `node/worker/connections/`.
"""
