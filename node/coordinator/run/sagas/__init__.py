"""Compensations, `finally` steps, races and restarts (docs/internals/adr/0063-sagas.md). Read these in order:

- `compensations.py`: A step that has taken effect registers its compensation.
- `cancellation.py`: A part of an execution is cancelled while the rest continues. `races.py` uses this.
- `cleanup.py`: The normal flow ends, and then the compensations and the `finally` steps run.
- `cleanup_records.py`: The events and the failures of the cleanup are recorded.
- `child_cleanup.py`: The cleanup waits for a child, or has a completed child compensate its own writes.
- `restarts.py`: An execution hands over to its successor.
"""
