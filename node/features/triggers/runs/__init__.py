"""The rules for the runs of schedules. They run inside `apply`, and `../run_lifecycle.py` connects them to the core.

- `claims.py` decides whether a run starts. Read it first.
- `waiting.py` handles the runs that wait for a dependency or for a paused backfill.
- `incomplete_runs.py` tracks the scheduled times that dependents wait for.
- `periods.py` makes sure that `schedule.since` neither skips nor repeats a period.
- `progress.py` stores a schedule's progress and its log.
- `failure_handler.py` starts the schedule's failure handler.
- `schedule_index.py` finds schedules by tenant, event type and dependency.
"""
