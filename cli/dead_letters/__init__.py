"""The `dead-letters` command, which manages the dead-letter queue. See commands/dead_letters.py."""
