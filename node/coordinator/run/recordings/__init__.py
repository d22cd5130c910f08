"""Records executions for time travel and forks. Read `recorded_events.py` first, then `recorder.py`."""
