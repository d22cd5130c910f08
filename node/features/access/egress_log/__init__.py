"""The egress log: the resources that steps used or were denied, with suggested policies.

This package only observes, and makes no access decisions. Start with `background.py`.

    background.py   listens to the access broker; writes denials to step logs, audit log and metrics
    buffer.py       the accesses that a node has not yet reported
    state.py        the replicated log, bounded per step, workflow and tenant
    suggestions.py  the policy for one access, and advice on a denial
    report.py       a policy text for all accesses, and the effect of other policies
"""

STABLE_ID = "reach"
