"""The sandbox: runners in their own namespaces, for the Python steps of tenants with an egress policy.

- `runners.py` (read this first) routes tasks to sandboxed runners, and `sandboxed_runner.py` manages one of them.
- `profiles.py` decides which tasks may share a runner, and `slot_allocator.py` which get one when slots are scarce.
- `builder.py` builds the command. `launch.py` sets up the network, and bubblewrap does the rest, based on `view.py`
  (readable paths), `folders.py` (writable paths) and `system_calls.py`.
- `payload_client.py` runs in the sandbox, and exchanges large values with `payload_server.py` in the node.
- `socket_handoff.py` receives the runner's sockets. `node/worker/connections/` handles the traffic on them.
"""
