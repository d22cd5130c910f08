"""Builds the task of an attempt, and the view of an execution."""

from node.coordinator.leader.reads.cleanup_views import cleanup_problem, cleanup_view, purge_effect
from node.coordinator.leader.reads.views import nobody_runs, status_of, view_of
from node.coordinator.leader.workers.task_builder import inputs_of, results_for, task_for, workflow_for_steps
