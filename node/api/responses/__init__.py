"""Building and writing of API responses.

Start with `replies.py`, which has the reply types. `render.py` converts engine views to JSON, and `problems.py`
converts errors. `event_streams.py` sends server-sent events, and `negotiation.py` reads the `Accept` and
`If-None-Match` headers.
"""
