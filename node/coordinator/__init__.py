"""The coordinator: the replicated state machine of all executions, and the leader's scheduler around it.

    state/   what is replicated, and the stores that keep it
    run/     what an execution may do next; `run/apply.py` is the only way to change the state
    leader/  what only a leader does: propose, schedule, hand out, take over
    replay/  any moment of an execution, computed again from its recording

`state/` and `run/` are the **pure core**: no clock, no randomness, no I/O (but for `state/store/`). Equal state and
equal command give equal state and equal effects on every replica.

Here: `coordinator.py`, the engine on one node, with the face of `engine.py`; `replica.py`, raft's state machine on
every replica; `definitions.py`, `compiler.py` and `checking.py` (raw payload -> compiled definition, or its problems).
`inprocess.py` is the core alone, driven by the clock of one process: `run --local`.

Not here: HTTP (`node/api/`), runner processes (`node/worker/`), the log (`raft/`), the language (`workflow/`).
"""
