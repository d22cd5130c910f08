"""Predictions against their simplest baselines, on public data."""
