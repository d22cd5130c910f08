"""The replicated state of the cluster itself: members, regions and trust. Read `members.py` first."""
