"""Names for steps that others accept: tokens and certificates by SPIFFE, signed by the leader.

    step ── door ──► background.py ──► signing.py (leader: does it run there, may it?) ──► issuing.py
                                           │
    anybody ──► api.py ──► documents.py    └── keeping.py (keys on voters' disks; keyring.py) by rotation.py

Only public keys are replicated (state.py). docs/adr/0038-voters-sign-the-names-of-steps.md says why.
"""

STABLE_ID = "step_names"
