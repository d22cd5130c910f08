"""The phases of a moving tenant, and the attempts that run while it moves."""

from node.coordinator.leader.tenant_handover import StopOrder
from node.coordinator.run.handover import (
    AttemptOutcome,
    apply_outcome,
    change_home,
    decode_outcome,
    handed_keys,
    settle_attempts,
)
from node.coordinator.state.cluster.handed_attempts import HandedAttempt
from node.coordinator.state.cluster.tenant_homes import TenantHome
