"""The subprocesses that run recording jobs, and the leader's code that manages them.

Start with `pool.py`, which starts the processes and assigns jobs to them. `job_session.py` runs one job on one process,
and `data_provider.py` serves the job's requests for data.

`serving.py` is the entry point of the subprocess. There, `reader.py` gives a job its data, and `timeline_cache.py`
retains timelines for later jobs.
"""
