"""Code workflows: `async def` functions that run durably. This package needs only the standard library.

    declarations.py     the `workflow` decorator
    context.py          `ctx`, through which a function makes calls
    errors.py           the exceptions that a function sees
    sources.py          finds the code that a function can reach
    call_sites.py       finds the calls in that code
    undo_policies.py  builds the compensation that a call's policy names
    definition.py       builds the workflow definition, with one step for each call site
    turns.py            the messages between a node and a function, and the suspended functions of a process
    function_run.py     one function's calls, events and replay
    stored_values.py    checks that arguments and results can be stored
    call_comparison.py  compares a replayed call with the recorded one
    failures.py         turns the function's exception into an error with a source line
    inspection.py       replays a function outside a turn, and describes its local variables
    event_loop.py       the deterministic event loop
    guards.py           rejects nondeterministic calls, and interrupts a function that never yields

See docs/internals/adr/0067-code-workflows.md.
"""

from thaiyyal.workflows.declarations import registered

__all__ = ["registered"]
