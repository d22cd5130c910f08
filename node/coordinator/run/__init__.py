"""The run rule: what becomes of an execution when an attempt ends, a wait is over, a step fails.

A segment is *resolved* when it is done or skipped. It is looked at when the sources of all its edges are resolved: no
flow edge in, or a live one -> it runs; else it is skipped, and so are those that only it could have activated.
Level 1 is a chain of segments and needs no rule of its own. Loop bodies are scopes under a loop path; nesting is free.

`transition.py` is the rule put together: one batch being applied. Follow a step through the others: `gate.py` (its
execution may begin), `opening.py` (the step may run), `limits.py` (whose turn it is), `results.py` (its report),
`resolving.py` (what follows), `waits.py`, `children.py` and `loops.py` (it goes on later),
`asking.py` (meanwhile people are asked), `breakpoints.py` (it is held for them), `failures.py` and
`letters.py` (it does not), `ending.py`; `operators.py` is what people do to it. `recording.py` notes all
of it as `moves.py`, from which `replay/` computes any moment again.

Nothing here reads a clock or draws a number: `Transition` carries both, from the command.
"""
