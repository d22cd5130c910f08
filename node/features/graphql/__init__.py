"""The HTTP API once more, as one typed question; and subscriptions that go on at any node.

Documents are resolved by a process of their own (node/graphql). Here is the node's side:

    api.py           the routes; sockets.py and streams.py, the two transports of subscriptions
    asking.py        from what a client sends to its answer, or its messages
    background.py    the process; way_back.py carries out what it asks for
    changes.py       who follows `changes`; watch.py and questions.py, what the leader knows of them
    following.py     who follows the events or the lines of one execution
    documents.py     trusted documents, with state.py
"""
