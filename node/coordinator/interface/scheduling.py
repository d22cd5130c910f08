"""The leader's queues, workers and demand."""

from node.coordinator.leader.scheduling.lanes import (
    NON_PREEMPTIBLE_LABEL,
    PACKAGE_LABEL,
    PLACER_LABEL,
    SANDBOX_LABEL,
    Labels,
    LaneClaim,
    LaneKey,
    labels_of,
    node_labels,
)
from node.coordinator.leader.scheduling.prefetch import PrefetchWindow
from node.coordinator.leader.scheduling.queue_demand import (
    BACKLOG_CLEAR_S,
    DEFAULT_QUEUE,
    DispatchRate,
    runners_for_backlog,
    slots_busy,
)
from node.coordinator.leader.scheduling.queue_position import AttemptQueuePosition, WaitingReason
from node.coordinator.leader.scheduling.ready_attempts import key_of
from node.coordinator.leader.scheduling.sandbox_rules import is_python
from node.coordinator.leader.scheduling.scheduler import Scheduler
from node.coordinator.leader.scheduling.unschedulable import UnschedulableReason
from node.coordinator.leader.scheduling.worker_selection import (
    LOCAL_WORK_S,
    NOT_REPORTED,
    UNPACKING,
    Worker,
    WorkerCandidates,
)
