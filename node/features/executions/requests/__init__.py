"""Sends the signals, updates and cancellations of workflow functions to other executions."""
