"""Language version 2, which a workflow selects with `"language": 2`.

Loops, retries and timeouts, which are only markers in version 1, take effect here.

Start with `loader.py` and `plan.py`, which turn a payload into a plan. `step_types.py` lists the step types, and
`shapes.py` validates their data.

- `expressions/`: the expression grammar, operators, functions and templates.
- `planner/`: the passes that `plan.py` runs.
- `steps/`: the step implementations.
- `formats/`: the `parse` and `format` steps.
- `lineage/`: traced evaluation, for value lineage.
- `lint/`: validation warnings.

Nothing here reads a clock or opens a socket. The host process provides its clock through the scope.
"""
