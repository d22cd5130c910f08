"""Workflows that start by themselves: at due times, by events and hooks."""

STABLE_ID = "schedules"
