"""The optimizer: suggests workflow changes that are based on execution history.

A suggestion is tried on a share of the executions, and is adopted only if it delivers the predicted improvement. No
machine learning is involved (ADR 0059). Read `suggestion.py` first.

    rules/         one module for each kind of suggestion: its query, patch and description
    simulation/    replays recorded executions through the scheduler, in virtual time
    experiments/   tries suggestions in a canary release, and checks their predictions
    estimates/     supplies the leader with typical durations
"""

STABLE_ID = "optimizing"
