"""Code workflows: `async def` functions that run durably.

Declaring and deploying:

    declarations.py       the `workflow` decorator
    sources.py            finds the code that a function can reach
    reachability.py       estimates from names which parts of that code can run
    call_sites.py         finds the calls in that code
    annotation_checks.py  refuses annotations whose values cannot be stored
    undo_policies.py      checks and builds the compensation that a call's policy names
    definition.py         builds the workflow definition, with one step for each call site

Running:

    context.py            `ctx`, through which a function makes calls
    errors.py             the exceptions that a function sees
    turns.py              the messages between a node and a function, and the suspended functions of a process
    replays.py            starts a function, and selects the rules of asyncio for its history
    function_run.py       one function's calls, events and replay
    call_comparison.py    compares a replayed call with the recorded one
    failures.py           turns the function's exception into an error with a source line
    inspection.py         replays a function outside a turn, and describes its local variables

Values:

    arrivals.py           checks starts and signals against the function's annotations
    stored_values.py      converts arguments and results, and checks that they can be stored
    generated_values.py   records the fields that classes generate, such as a default ID

Tasks and timers:

    event_loop.py         the deterministic event loop
    asyncio_rules.py      makes asyncio behave alike on every version of Python
    durable_timers.py     turns the loop's timers into calls
    durations.py          checks the durations of timers
    task_supervisor.py    handles the exceptions of tasks that nothing awaits
    task_activity.py      reports the tasks that the function's end cuts off
    task_lines.py         finds the loops and the discarded tasks in the source
    task_handles.py       finds the tasks that no code can await
    held_signals.py       tracks the signals that tasks have taken, and that no code has read
    gathered_calls.py     cancels the finished calls of a cancelled `gather`

Determinism:

    guards.py             rejects nondeterministic calls, and interrupts a function that never yields
    hidden_calls.py       finds the forbidden calls that the guards cannot intercept

See docs/internals/adr/0067-code-workflows.md.
"""

from thaiyyal.workflows.declarations import registered

__all__ = ["registered"]
