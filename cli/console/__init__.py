"""The `console` command, which prints a login link for the web console. See commands/console.py."""
