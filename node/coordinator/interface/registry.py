"""Looks up registered workflows on the leader, and checks their callers and requirements."""

from node.coordinator.leader.versions.callers import belongs_to_workflow, check_no_broken_callers
from node.coordinator.leader.versions.definition_checks import (
    check_analytics_access,
    check_feature_levels,
    check_no_mistakes,
    check_packages_usable,
    check_requirement,
    may_read_all,
)
from node.coordinator.leader.versions.node_requirements import (
    WorkflowNodeUsage,
    check_nodes_available,
    node_usage_of,
)
from node.coordinator.leader.versions.registry import displayed_version, find_registered
