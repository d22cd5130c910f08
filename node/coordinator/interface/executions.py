"""An execution's compiled program, journal, dead letters and flow control."""

from node.coordinator.run.encoded_values import NIL, RECEIVED, STARTED
from node.coordinator.state.executions.active_time import active_s, update_stopwatch
from node.coordinator.state.executions.deadletters import BY_POLICY, DeadLetter, letter_id, number_of
from node.coordinator.state.executions.execution_mover import ExecutionMover, oldest_first
from node.coordinator.state.executions.idempotency_table import SENDER_KEY_SUFFIX
from node.coordinator.state.executions.journal import (
    MIGRATED,
    SIGNALS_UNREAD,
    TASK_CUT_OFF,
    EntryKind,
    JournalEntry,
    JournalExpander,
    Steps,
    encode_timings,
    expand,
    format_step_error,
    operation_entry,
    operation_of,
    steps_of,
    timings_of,
)
from node.coordinator.state.executions.key_index import business_key_of
from node.coordinator.state.executions.migration_history import migrations_of
from node.coordinator.state.executions.program import (
    UNKNOWN_COST_S,
    Program,
    RateRule,
    SlotRule,
    key_expressions,
)
from node.coordinator.state.executions.retry_state import ChildLink, Finding, RetryState, place_key
from node.coordinator.state.executions.scopes import decided_status
from node.coordinator.state.executions.sleep import timers_of
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.flow_control.breakers import CLOSED, HALF_OPEN
from node.coordinator.state.flow_control.slots import (
    TURN,
    workflow_name,
    workflow_slot_key,
)
