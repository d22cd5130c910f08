"""Daily or monthly budgets for a tenant or one of its workflows.

Start with `spending.py`, which computes and forecasts spending. `evaluation.py` commits the results with the commands
in `state.py`. `monitor.py` does that every ten seconds, starts `notify` workflows, and releases executions that no
longer have to wait.

Budgets are stored in node/coordinator/state/cost/budgets.py, and enforced in
node/coordinator/run/lifecycle/admission.py.
"""
