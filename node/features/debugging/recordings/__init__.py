"""Playback of recordings: computes an execution's state at any event.

A recording is a sequence of moves, the inputs that changed the execution. A turn is one move as it was played back. See
docs/internals/adr/0054-recordings.md, and start with `timeline.py`.

- `source.py` holds the input data, and `player.py` re-applies its moves with the engine's run rule.
- `timeline.py` plays all moves, verifies them against the history, and can return to any event.
- `ledger_builder.py` indexes results and rounds by event, in the structures of `ledger.py`.
- `inspector.py` and `shared_state.py` provide the values that a step sees at an event.
- `state_at_event.py` combines `status_at_event.py`, `incremental_views.py`, `changes.py` and `step_values.py`.
- `function_at_event.py` finds the history from which the local variables of a workflow function are computed.
- `evaluation.py` evaluates expressions. `responses.py` holds the response types.
- `jobs.py` defines the job interface, and `process/` runs jobs in subprocesses.
- `forks/` creates a new execution from any event. `lineage/` traces where a value came from.
"""
