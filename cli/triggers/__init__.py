"""The `schedules` and `calendars` commands. Start with commands/schedules.py.

arguments.py          the NAME argument, with shell completion
schedule_output.py    formats scheduled times and their outcomes
message_triggers.py   `schedules seek`, and the status of message triggers
backfills.py          `schedules backfills create` and `backfills`
crontab_import.py     `schedules import`
crontab.py            converts crontab lines, using shell_words.py and shell_dates.py
calendar_builder.py   builds a calendar from weekdays, holidays and files
ics_files.py          reads .ics files, using ics_events.py and ics_recurrence.py
"""
