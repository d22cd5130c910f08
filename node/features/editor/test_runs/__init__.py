"""Test runs and expression previews for workflows in the editor, using real values.

Start with `api.py`. Its routes send jobs to a pool (`background.py`) of subprocesses (`job_process.py`), which run the
logic in `planning/`. `sample_runs/` runs a whole workflow on a sample.
"""

STABLE_ID = "trials"
