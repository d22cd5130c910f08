"""Node identity: the cluster's certificate authority, node certificates, and the join protocol.

Start with `identity.py`, which defines the files that a node stores and the order in which they are written.
`authority.py` signs certificates, `tls_contexts.py` builds TLS contexts, and `manager.py` updates the identity of a
running node. `join_tokens.py`, `join_client.py` and `join_server.py` implement joining.
docs/internals/adr/0008-cluster-identity.md explains the design.

Membership is in node/coordinator/state/cluster/members.py, and API authentication is in
node/api/auth/authentication.py.

Secrets must never appear in logs, error messages or reprs. All external input must have a size limit.
"""
