"""The node: where raft, gossip, workflow, the API and the workers are put together.

Each folder has one job, and imports only what is below it here:

    process/      one node in its process: settings, start and stop, signals
    features/     what people use, a folder for each: its API, what it asks of the leader, what it keeps
    graphql/      the process that resolves GraphQL; it asks the API for everything
    sampling/     trials on samples, which several features start
    api/          HTTP: sockets, bodies, answers, errors; no route
    cluster/      who is there, votes and leads; how any node answers for all
    coordinator/  the replicated state of all executions, and what the leader does for it
    worker/       runner processes, in which the steps of workflows run
    links/        the websockets between nodes
    identity/     the cluster's certificates, and how a node joins
    telemetry/    logs, metrics and traces
    values/       big and sealed values inside others

Here are the words that all of them share: `errors.py`, `caller.py` (who asks), `tenants.py` (what is there for them),
`clocks.py`, `inquiry.py` (what is asked of the tables of analytics), and what the machine has to be asked for. They
import nothing of ours.

Follow a request: `features/executions/` -> `cluster/` (any node answers, the leader decides) -> `coordinator/` ->
`links/` -> `worker/`. docs/architecture.md has the pictures.
"""
