"""The what-if simulator: replays recorded arrivals, durations and failures through the real scheduler.

Read `comparison.py` first. It loads the executions (`recording.py`) and the other work on their workers
(`background_work.py`), reconstructs the workers (`workers.py`), and replays everything twice in virtual time.

`simulator.py` moves executions through a definition (`workflow_model.py`), and `cluster.py` moves their tasks through
the scheduler. `service_load.py` models the load that external services were observed to handle.
"""
