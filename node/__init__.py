"""The node, which combines Raft, gossip, the workflow language, the API and the workers in one program.

Each folder has one job. The upper layers come first:

    process/        one node process: settings, startup, shutdown and signals
    features/       one folder per user-facing feature, with its routes, leader queries and state
    api/            the HTTP server: sockets, bodies, responses and errors, but no routes
    cluster/        membership, leadership, and request forwarding to the leader
    coordinator/    the replicated state of all executions, and the leader's scheduling
    worker/         the runner processes that run workflow steps
    authorization/  roles, permissions and access policies
    peers/          the websocket connections between nodes
    identity/       the cluster's certificates and the join protocol
    telemetry/      logs, metrics and traces
    values/         large and encrypted values that are embedded in other values
    language/       the workflow language

A layer does not import from the layers above it. All layers share the modules in this folder, such as `errors.py`,
`caller.py` (the authenticated caller), `tenants.py` (tenant isolation), `clocks.py` and `analytics_query.py`.

To follow a request, read `features/executions/lifecycle/`, then `cluster/` (any node accepts it, and the leader
decides), `coordinator/`, `peers/` and `worker/`. docs/internals/architecture.md has diagrams.
"""
