"""The subprocess that resolves GraphQL requests for a node.

It knows only the node's OpenAPI document, and has no credentials. It gets all data by requesting HTTP API operations,
which the node runs on behalf of the query's sender. Start with `jobs.py`.

    schema.py      generates the schema from the OpenAPI document, with types.py and operations.py
    plan.py        parses and validates a query, checks its limits and computes its cost
    execution.py   executes a plan breadth-first, yielding requests instead of doing I/O
    jobs.py        takes a job from the node and produces its result
    process.py     the socket, the threads and the time limit

The hand-written parts of the schema are in `names.py`, `relations.py`, `subscriptions.py` and `time_travel.py`. The
node imports only `messages.py` and `limits.py`. `schema.graphql` is the public contract, and ADR 0051 explains the
design.
"""
