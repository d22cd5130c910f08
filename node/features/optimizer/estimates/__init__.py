"""Loads typical durations from the analytics tables into the leader, and computes ETAs from them.

Read `service.py` first. `analytics_queries.py` has the SQL. `eta.py` computes and caches ETAs, with the model in
`remaining_time.py` and `loop_pace.py`.
"""
