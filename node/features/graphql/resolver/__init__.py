"""The process that answers GraphQL for a node. It knows the node by its OpenAPI document alone, has no credentials, and
gets every fact by asking for an operation of the HTTP API, which the node carries out for whoever sent the query.

    schema.py      the schema, of the document: types.py, operations.py; by hand names.py, links.py, live.py, moments.py
    plan.py        a query: read, checked, bounded, priced
    execution.py   a plan, level by level; it says what it wants of the node, and has no I/O
    jobs.py        from what the node sends to what it gets back
    process.py     socket, threads, and the end of what takes too long

`messages.py` and `limits.py` are all that the node imports of this (node/features/graphql). `schema.graphql` is the
contract. ADR 0051 says why it is so.
"""
