"""Budgets by day or month, for a tenant or one of its workflows.

The rows and the gate are in node/coordinator/state/budgets.py and node/coordinator/run/gate.py. Here is what counts
money: `spending.py` prices and forecasts, `judging.py` commits what it has found by the commands of `state.py`, and
`watching.py` does that every ten seconds, starts `notify`, and lets go what need not be held.
"""
