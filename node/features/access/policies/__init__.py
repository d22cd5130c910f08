"""Cedar access policies and temporary role grants.

Start with `api.py`. `background.py` authorizes calls on every node, and `impact_analysis.py` tests new policies against
past calls. Policies are evaluated by `node/authorization/evaluator.py`.
"""

STABLE_ID = "rules"
