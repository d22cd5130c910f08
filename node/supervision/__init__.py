"""Starts, limits and restarts a node's services and helper processes."""
