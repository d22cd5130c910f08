"""The egress proxy, which authorizes the connections of steps and relays them out of the sandbox.

    in the sandbox         │ in the node
    getaddrinfo ── UDP 53 ─┼─► dns.py ─► virtual_addresses.py: each name gets an address in 127.0.0.0/8
    connect ───── TCP ─────┼─► egress_proxy.py ─► authorizer.py ─► relay.py ─► dialer.py ─► server
    an `http` step ────────┼────────────────────► authorizer.py

Read `egress_proxy.py` first. `resolver.py` looks up and checks the real addresses. `source_tags.py` is the part that
runs inside a sandboxed runner. The sandbox itself is built in `node/worker/sandbox/`.
"""
