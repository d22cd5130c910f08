"""Service level objectives (SLOs), with error budgets, burn rates and breach notifications.

An SLO requires a share of a workflow's executions to complete within a time limit. Start with `burn_rate.py`.
"""
