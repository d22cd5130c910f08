"""The `secret` and `encryption` commands, each in its own module in commands/."""
