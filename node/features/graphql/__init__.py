"""The GraphQL API: typed queries over the HTTP API, and subscriptions that can resume on any node.

A subprocess (`resolver/`) resolves the documents. The other modules run in the node. Start with `dispatch.py`.

    api.py                 the routes; sockets.py and sse.py are the subscription transports
    dispatch.py            turns a client's request into a response or a stream of messages
    background.py          manages the subprocess; api_bridge.py runs the operations that it requests
    changes.py             the `changes` subscription; change_tracker.py and queries.py poll the leader
    execution_streams.py   the `events` and `logs` subscriptions
    documents.py           trusted documents, which state.py stores
"""
