"""Registered workflows, versioned by content."""
