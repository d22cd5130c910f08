"""The extension points of the state machine. docs/internals/extension-points.md lists all points."""

from node.coordinator.run.extension_points import (
    AttemptPause,
    EndObserver,
    MemberAdmission,
    StartAdmission,
    TimerOwner,
    VersionRouter,
    pause_in,
    report_biased_outcome,
)
from node.coordinator.run.value_protection import ValueProtection
from node.coordinator.state.auth.target_versions import CompositeTarget
from node.coordinator.state.extensions import Extension
from node.coordinator.state.retention_rules import RetentionRule, is_retained
from node.coordinator.state.state import ExecutionIndex
