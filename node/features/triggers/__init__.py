"""Triggers: schedules, webhooks, events and messages that start workflows automatically.

Every kind of trigger is stored as a schedule, whose `when` says what starts it. Read `definition.py` first, then
`rows.py`. On the leader, `background.py` asks `planner.py` what to do with each scheduled time, and `state.py` and
`run_lifecycle.py` apply the decision.

- `runs/` decides on each run, and tracks its dependencies and its outcome.
- `recurrence/` computes scheduled times from rules, time zones and calendars.
- `deliveries/` receives webhooks and events.
- `message_triggers/` consumes messages from brokers and other sources.
- `backfills/` runs past scheduled times.
- `failure_handlers/` starts a workflow when an execution fails.
"""

STABLE_ID = "schedules"
