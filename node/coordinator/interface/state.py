"""The replicated state, its executions and attempts, and the effects of applying a command."""

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.effects import (
    CommandRefused,
    CommandResponse,
    Effects,
    FeatureRecord,
    FinishedExecution,
    ReadyAttempt,
    StartAccepted,
    no_effects,
)
from node.coordinator.state.executions.call_history import NEVER, Call, CallEvent, CallHistory, EventKind
from node.coordinator.state.executions.execution import (
    LIVE,
    PHASE_MASK,
    Attempt,
    AttemptKey,
    BreakpointStop,
    Execution,
    Gate,
    InheritedProgress,
    LoopBody,
    LoopState,
    MigrationState,
    SavedLoopProgress,
    Scope,
    SegmentPhase,
    Stage,
    decode_execution,
    encode_execution,
    spawn_of,
)
from node.coordinator.state.executions.saga import PERSON, RESTARTED, Compensation, Saga
from node.coordinator.state.executions.scopes import (
    decided_status,
    held_bytes,
    is_compensated,
    partial_body_bytes,
    paused_attempts_of,
    scope_at,
    scopes_of,
    size_of,
    spawn_values,
    steps_given,
    times_migrated,
    values_of,
)
from node.coordinator.state.executions.sleep import SleepGroup
from node.coordinator.state.executions.sleeping_rows import SleepingEntry
from node.coordinator.state.executions.trigger_origin import UNLIMITED
from node.coordinator.state.flow_control.keyed_state import owned_key, shared_key
from node.coordinator.state.state import State, StoredDefinition, decode_control, index_all_slots
