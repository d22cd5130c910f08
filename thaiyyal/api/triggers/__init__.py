"""Client calls for triggers. Start with `schedules.py`. `message_triggers.py` has further result types."""
