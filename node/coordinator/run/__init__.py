"""The rules of the state machine: how an execution advances when an attempt ends, a wait is over, or a step fails.

A segment is *resolved* when it is done or skipped. Once the sources of all its edges are resolved, it runs if it has a
live flow edge or no flow edge at all. Otherwise it is skipped, and so are the segments that only it could have
activated. Language version 1 is a chain of segments and needs no special rule. Loop bodies are scopes under a loop
path, and can be nested.

Each rule is a function that takes the batch's `Transition`, and imports the rules that it calls. Read `apply.py` and
`transition.py` first. The rules are in these packages:

- `commands/`: The commands in the log.
- `lifecycle/`: The normal path of an execution, from admission to its end.
- `retries/`: Failures, retries, dead letters and in-doubt writes.
- `sagas/`: Compensations, `finally` steps, races and restarts.
- `calls/`: Workflow functions, and the calls that they make.
- `approvals/`: Steps that wait for people.
- `interventions/`: Pausing, skipping and forking.
- `recordings/`: The events from which time travel recomputes any earlier state.

Features add their own rules through `extension_points.py` and `value_protection.py`.

No code here reads a clock or a random source. `Transition` takes both values from the batch.
"""
