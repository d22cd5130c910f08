"""Runs executions in this process, without a cluster or a store."""

from node.coordinator.inprocess import InProcessEngine
