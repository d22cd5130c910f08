"""Definitions beside each other: whether they mean the same, what differs, whom that breaks. Pure."""
