"""The `Coordinator` that a feature's queries and background services receive, and its helpers."""

from node.coordinator.change_feed import FeedPiece
from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.admission.waiting_clients import LIMIT
from node.coordinator.leader.leader import ROW_TIMERS_DELAY_S, Leader
from node.coordinator.leader.operations.approval_bypass import check_edit
from node.coordinator.leader.operations.approvals import (
    ApprovalRequestView,
    is_initiator,
    may_eventually,
    may_reply,
    post_approval_message,
)
from node.coordinator.leader.operations.reruns import check_not_refused
from node.coordinator.leader.pending_call import refusal_error
from node.coordinator.leader.reads.duration_cache import (
    CachedDurations,
    DurationDetail,
    DurationKey,
    DurationStats,
    input_size_of,
)
from node.coordinator.leader.reads.execution_reads import running_per_leader
from node.coordinator.loop_share import SLICE_UNITS
from node.coordinator.replica import ApplyFailed, Replica
