"""What steps have used, and what they were refused: as rules to copy.

    background.py  listens at the door of every node; refusals go to the attempt's lines, the audit log, the metrics
    tally.py       what a node has seen and not yet told
    state.py       what the cluster keeps of it: bounded for each step, workflow and tenant
    wording.py     a use as a rule, and what to do about a refusal
    report.py      all of them as a text of rules; what other rules would decide

Nothing here decides anything.
"""

STABLE_ID = "reach"
