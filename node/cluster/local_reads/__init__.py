"""Working at the nearest node, in a cluster of several regions. With one region nothing of it runs.

vicinity.py   who stands where; whether this node is cut off, and where changes are taken then
visit.py      what a request to the API has asked for, and how old its answer is
reading.py    which replica of the region is asked, and when the leader in its place
replica.py    a replica's answers
keeping_up.py whether it may give any
"""
