"""Runs for due times of the past."""
