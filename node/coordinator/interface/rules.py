"""The rules that a feature's commands and extensions may call inside `apply`."""

from node.coordinator.run.approvals.initiators import initiator_of
from node.coordinator.run.calls.events import calls_max
from node.coordinator.run.calls.history_size import history_bytes_max, inline_size
from node.coordinator.run.calls.rewind import reopened_by_retry, rewound, why_not_rewound
from node.coordinator.run.commands.operations import format_place
from node.coordinator.run.interventions.operation_rules import (
    blank_fork,
    build_fork,
    is_repetition,
    remember_operation,
    start_again_command,
)
from node.coordinator.run.interventions.operator_actions import (
    pause_execution,
    pause_ready_attempts,
    release_blocked_attempt,
    resume_paused_attempts,
    terminate,
)
from node.coordinator.run.lifecycle.activation import accept, enqueue_attempt, make_ready, open_segment
from node.coordinator.run.lifecycle.admission import (
    admit_with_slot,
    begin,
    begin_again,
    can_pass_gate,
    check_dependencies,
    open_roots,
    pass_gate,
    unavailable_slots,
    wait_at_gate,
)
from node.coordinator.run.lifecycle.attempts import (
    close_attempt,
    drop_edit,
    duration_s,
    leave_active,
    park,
    record_end,
    unpark,
)
from node.coordinator.run.lifecycle.business_keys import uncombined_inputs
from node.coordinator.run.lifecycle.children import (
    compensation_problem,
    derived_id,
    has_compensations,
    may_be_in_doubt,
    outcome_of,
    resume_with_child_outcome,
)
from node.coordinator.run.lifecycle.idempotency_keys import forks_of
from node.coordinator.run.lifecycle.limits import admit_waiters, give_slot, reject_at_limit
from node.coordinator.run.lifecycle.loop_summaries import PROGRESS, add_journal_entry
from node.coordinator.run.lifecycle.resolution import reopen, scope_done
from node.coordinator.run.lifecycle.step_rates import cancel_rate_reservation
from node.coordinator.run.lifecycle.termination import (
    abandon_or_cancel_child,
    close_approval,
    end_execution,
    finish,
    leave_gate,
)
from node.coordinator.run.lifecycle.timeouts import resume_timeout, suspend_timeout
from node.coordinator.run.lifecycle.triggers import (
    PausedTrigger,
    TriggerOwner,
    TriggerRows,
    TriggerStart,
    TriggerText,
    trigger_rows_of,
)
from node.coordinator.run.lifecycle.version_routing import record_routing
from node.coordinator.run.retries.dead_letters import redrive_dead_letter, unpause, why_not_resolvable
from node.coordinator.run.retries.failures import RETRY_AFTER_S_MAX, may_retry, retry_delay_s
from node.coordinator.run.retries.findings import add_to_record, supplied_results, writes_without_effect
from node.coordinator.run.retries.in_doubt_writes import (
    REPEATABLE_S,
    in_doubt_write,
    key_suffix,
    leaves_doubt,
)
from node.coordinator.run.retries.legacy_retries import derive_retry_state, with_retry_state
from node.coordinator.run.retries.loop_progress import (
    CANNOT_CONTINUE,
    LOOP_HAS_WRITTEN,
    is_loop,
    would_repeat,
)
from node.coordinator.run.retries.retry_tracking import (
    REPLACED,
    AnyEntry,
    belongs_to,
    child_link,
    input_replaced,
)
from node.coordinator.run.retries.revival import loop_has_written, revive, why_writes_would_repeat
from node.coordinator.run.retries.saved_progress import discard_loop_progress, has_progress, restart_with_edit
from node.coordinator.run.retries.unfinished_steps import is_settled, runs_again
from node.coordinator.run.sagas.child_cleanup import child_settled, reopen_child
from node.coordinator.run.sagas.compensations import blocking_writes, needs_of
from node.coordinator.run.sagas.inheritance import (
    compensated_refusal,
    compensated_steps,
    handler_refusal,
    undone_steps,
)
from node.coordinator.run.sagas.races import decided_races, losers_of
from node.coordinator.run.sagas.restarts import end_before_restart
from node.coordinator.run.transition import Transition
