"""The extension points of the leader, and the types and helpers that they use."""

from node.coordinator.leader.dependents import Dependents
from node.coordinator.leader.operations.fork_planner import (
    ForkPlanner,
    PossibleApproval,
    PreparedFork,
    parse_step_in_round,
)
from node.coordinator.leader.operations.replacement_values import check_replacement_value
from node.coordinator.leader.reads.eta_source import FETCH_AGE_MIN_S, EtaRange, EtaSource
from node.coordinator.leader.reads.wait_explainer import (
    StartBlocker,
    WaitExplainer,
    format_span,
    format_utc,
    matching_members,
)
from node.coordinator.leader.scheduling.placement import (
    PlacementContext,
    TaskPlacement,
    TaskPlacer,
    placement_allows,
)
from node.coordinator.leader.security.value_guard import (
    SignalEncryption,
    SignalEncryptor,
    ValueGuard,
    invalid_declarations,
)
from node.coordinator.leader.workers.task_builder import TaskDecorator
from node.coordinator.state.executions.path_meter import PathMeter
