"""Requests between nodes, mainly from any node to the leader.

Start with `queries.py`, which shows how to define a request. `forwarding.py` sends engine requests, and explains why
they run only once. `engine_server.py` serves them on the leader, using `deduplication.py`. `wire.py` has the messages,
and `read_batcher.py` combines concurrent reads.

`leader_client.py` calls the leader for components other than the engine. `replica_calls.py` has the RPCs of replicas,
and `task_transport.py` connects task sessions to the mesh.
"""
