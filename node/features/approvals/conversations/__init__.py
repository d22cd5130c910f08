"""Conversations about an open approval: delegate it, ask its initiator for details, or reply.

Start at `api.py`.
"""

STABLE_ID = "asking"
