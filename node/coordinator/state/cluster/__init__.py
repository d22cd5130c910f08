"""The replicated state of the cluster itself: members and trust. Read `members.py` first."""
