"""The coordinator: the replicated state machine of all executions, and the leader's scheduler around it.

Start with coordinator.py, which assembles the components of one node. engine.py has the types that the API receives.

- node/coordinator/state/: the replicated state and its stores
- node/coordinator/run/: the transitions of an execution. Its `apply` is the only way to change the state.
- node/coordinator/leader/: proposals, scheduling, dispatch and takeover
- prediction/: duration estimates
- replica.py: the Raft state machine on every replica
- definition_cache.py, compiler.py, payload_validation.py: turn a payload into a compiled definition, or its problems
- loop_share.py: divides the event loop among the partitions of a node
- inprocess.py: runs the core alone in one process, for `run --local`

The first two packages are the **pure core**. Apart from the stores, they use no clock, randomness or I/O, so the same
state and command give the same state and effects on every replica.

HTTP is in `node/api/`, runner processes in `node/worker/`, the log in `raft/`, and the language in `node/language/`.
"""
