"""The rules of a `code` step: an open loop, to which a workflow function adds calls while others run.

- `turns.py`: A turn of the function starts and cancels calls.
- `turn_inputs.py`: The next turn gets its events, and learns whether a bug pauses the execution.
- `mailbox.py`: Updates and signals wait for their handlers, and updates get replies.
- `events.py`: A call ends or the execution is cancelled, and the function gets another turn.
- `rewind.py`: A retry or a fork continues from an earlier point of the history.

See docs/internals/adr/0067-code-workflows.md.
"""
