"""The node, which combines Raft, gossip, the workflow language, the API and the workers in one program.

Each folder has one job. The upper layers come first:

    process/        one node process: settings, startup, shutdown and signals
    features/       one folder per user-facing feature, with its routes, leader queries and state
    api/            the HTTP server: sockets, bodies, responses and errors, but no routes
    cluster/        membership, leadership, and request forwarding to the leader
    coordinator/    the replicated state of all executions, and the leader's scheduling
    worker/         the runner processes that run workflow steps
    supervision/    the restarts of failed services, and the node's helper processes
    peers/          the websocket connections between nodes
    identity/       the cluster's certificates, the join protocol and each node's region
    telemetry/      logs, metrics and traces
    values/         large and encrypted values that are embedded in other values
    authorization/  callers, tenants, roles, permissions and access policies
    schema/         types that describe data in the API, and the feature levels
    system/         clocks, files, sockets, threads and the event loop
    errors/         the errors that all components raise
    language/       the workflow language

A layer does not import from the layers above it.

To follow a request, read `features/executions/lifecycle/`, then `cluster/` (any node accepts it, and the leader
decides), `coordinator/`, `peers/` and `worker/`. docs/internals/architecture.md has diagrams.
"""
