"""The passes that plan a version 2 workflow. `compile_layout` in node/language/v2/plan.py runs them.

- `step_graph.py`: the steps, edges and problem list that all passes use. Start here.
- `checks.py`: validation of ports and policies.
- `scopes.py`: loop bodies and cycles.
- `guards.py`: `retry`, `timeout` and `try_catch` steps.
- `references.py`: `node.<id>` references and the execution order.
- `shared_state.py`: the order of steps that use shared state.
- `layout.py`: segments and the edges between them.
"""
