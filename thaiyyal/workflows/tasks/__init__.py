"""Prevents exceptions, signals and calls from vanishing in the tasks of a workflow function.

    supervisor.py        handles the exceptions of tasks that nothing awaits
    activity.py          reports the tasks that the function's end cuts off
    lines.py             finds the loops and the discarded tasks in the source
    handles.py           finds the tasks that no code can await
    held_signals.py      tracks the signals that tasks have taken, and that no code has read
    gathered_calls.py    cancels the finished calls of a cancelled `gather`
    forgotten_awaits.py  fails a function that drops a coroutine

See docs/internals/adr/0067-code-workflows.md.
"""
