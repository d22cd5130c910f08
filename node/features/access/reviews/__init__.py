"""Access reviews: list who has access, and record a decision to keep or revoke each entry.

Start with `entries.py`, which builds the list. `api.py` carries out the decisions.
"""

STABLE_ID = "access_reviews"
