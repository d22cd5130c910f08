"""Recommends CPU and memory for steps, and a number of nodes. It only gives advice, and stores nothing.

    api.py                  the routes; start here
    analytics_queries.py    measures actual usage from the analytics tables
    queries.py              gets the steps' resource requests and the current nodes from the leader
    nodes.py                computes the advice for a node class, without I/O

The advice for a step is computed in node/features/cost/right_sizing.
"""
