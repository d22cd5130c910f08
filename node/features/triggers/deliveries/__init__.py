"""Starts by what is delivered: to the address of a hook, or as an event."""
