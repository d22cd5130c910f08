"""Drills: a region falls silent as if it were lost, and comes back."""
