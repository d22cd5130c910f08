"""Daily or monthly budgets for a tenant or one of its workflows.

Start with `spending.py`, which computes and forecasts spending. `evaluation.py` commits the results with the commands
in `state.py`. `monitor.py` does that every ten seconds, starts `notify` workflows, and releases executions that no
longer have to wait.

`table.py` stores the budgets, and `extension.py` enforces them.
"""
