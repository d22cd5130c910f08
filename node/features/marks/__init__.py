"""Marks that are kept beside a workflow, the way of its classes, and sealing executions from before the marks."""
