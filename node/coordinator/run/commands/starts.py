"""The command that starts an execution."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.coordinator.run.approvals.initiators import record_initiator
from node.coordinator.run.commands.executions import Signal
from node.coordinator.run.extension_points import StartAdmission
from node.coordinator.run.lifecycle.activation import accept
from node.coordinator.run.lifecycle.admission import (
    admission_refusal,
    begin,
    why_full,
)
from node.coordinator.run.lifecycle.business_keys import (
    NO_OPTIONS,
    StartOptions,
    begin_keyed,
    execution_to_join,
    join_window,
    key_refusal,
    uncombined_inputs,
)
from node.coordinator.run.lifecycle.idempotency_keys import (
    first_receiver,
    key_limit_refusal,
    remember_joined,
    remember_key,
    remember_signal,
    response_if_joined,
    response_if_repeated,
    reused_signal_key,
)
from node.coordinator.run.lifecycle.keyed_signals import choose_receiver
from node.coordinator.run.lifecycle.termination import end_execution
from node.coordinator.run.lifecycle.triggers import TriggerStart, trigger_rows_of
from node.coordinator.run.lifecycle.version_routing import record_routing
from node.coordinator.run.lifecycle.waits import accept_signal
from node.coordinator.run.transition import Transition
from node.coordinator.run.value_protection import ValueProtection
from node.coordinator.state.cluster.tenant_homes import moved_text
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.effects import CommandRefused, CommandResponse, StartAccepted
from node.coordinator.state.executions.execution import Execution, Gate
from node.coordinator.state.executions.key_index import BusinessKey
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import times_migrated
from node.coordinator.state.executions.start_options import KeyedSignal
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.flow_control.slots import workflow_name
from node.coordinator.state.old_levels import level_1
from node.coordinator.state.resources.workflows import NO_DRAW
from node.errors import WrongPartition
from node.language.messages import NewDataKey, StepError
from node.values.policy_keys import compute_keys_or_shared

MESSAGE_REFUSED: Final = "message_refused"


class Start(Command, frozen=True, tag=1, gc=False):
    """Accept an execution of a definition that is in the state (or comes earlier in the same batch)."""

    id: str
    plan: bytes
    workflow_id: str
    workflow_version: int | None
    context: bytes | None
    priority: int
    tags: dict[str, str]
    tenant: str
    timeout_s: float  # of the whole execution; 0: none
    key: str | None = None  # idempotency key
    digest: bytes = b""  # of the request, to detect a reused key
    keys: list[str] | None = None  # policy keys; None: there are none, or they come from `context`
    trace: str = ""  # see trace_ids
    starter: TriggerOrigin | None = None
    claim: bytes = b""  # data for the trigger's table
    by_admin: bool = False  # see `Execution.by_admin`
    row: NewDataKey | None = None  # its own key (see `ValueProtection`)
    label: str = ""  # see `Execution`
    draw: int = NO_DRAW
    # If set, it fails with this message and only stores its inputs.
    refused: str = ""
    passes_budgets: bool = False  # it skips every `StartAdmission`
    options: StartOptions | None = None
    skips_failure_handler: bool = False  # see `Execution`
    initiator: str = ""  # the user on whose behalf a failure handler starts

    def apply(self, t: Transition) -> CommandResponse:
        state = t.state
        if self.tenant in state.tenant_homes.unserved:
            return CommandRefused(WrongPartition.code, moved_text(self.tenant))
        if self.key is not None:  # first, because the workflow may have changed or been deleted
            earlier = response_if_repeated(state, self)
            if earlier is not None:
                return earlier
        definition = state.definitions.get(self.plan)
        if definition is None:
            return CommandRefused(
                "definition_unknown", "the definition is not stored; include it in the request"
            )
        known = state.executions.get(self.id)
        if known is not None:
            return StartAccepted(self.id, known, True)
        missing = state.payloads.reference_problem(self.tenant, self.context)
        if missing:
            return CommandRefused("payload_unknown", missing)
        full = ""
        if definition.program.workflow_concurrency is not None:
            full = why_full(
                t, definition.program, self.tenant, self.workflow_id, self.id, self.context, self.keys
            )
        refused = key_limit_refusal(state, self) if self.key is not None else None
        if refused is not None:
            return refused
        key, context, options = None, self.context, NO_OPTIONS
        obstacle: CommandRefused | None = None
        if self.options is not None and self.options.is_test:
            context = uncombined_inputs(definition.program, context)
        elif (self.options is not None or definition.program.is_keyed) and not self.refused:
            key, options = self._business_key(definition.program, t.state.level), self._options()
            found = None
            if (earlier := response_if_joined(state, self)) is not None:
                return earlier
            if options.signal is not None:
                found = self._route_signal(t, key, options.signal)
            elif (existing := execution_to_join(state, definition.program, key, options)) is not None:
                return self._join(t, existing)
            if isinstance(found, StartAccepted):
                return found
            obstacle = found or key_refusal(state, definition.program, key, options)
            if obstacle is not None and self.starter is None:
                return obstacle
        starter, is_unchecked = self.starter, True
        for admission in state.extensions[StartAdmission]:
            is_unchecked &= admission.is_idle(state)
        is_admitted = is_unchecked or self.passes_budgets
        if starter is not None:
            is_in_use = key is not None and bool(state.business_keys.users(key))
            acts_now = options.signal is not None or (options.on_conflict == "replace" and is_in_use)
            start = TriggerStart(self.id, self.tenant, self.claim, self.refused, "", obstacle, acts_now)
            claimed = trigger_rows_of(state, starter).claim(t, start, starter, full)
            if isinstance(claimed, CommandRefused):
                return claimed
            starter = claimed
        elif full:
            return CommandRefused("overloaded", full, limit="concurrency.max")
        elif not is_admitted:
            # a trigger's start waits instead, as nobody would retry it
            refused = admission_refusal(t, self.tenant, self.workflow_id, self.priority)
            if refused is not None:
                return refused
        if self.key is not None:
            remember_key(state, self)
        x = accept(
            t,
            self.id,
            definition,
            workflow_id=self.workflow_id,
            version=self.workflow_version,
            context=context,
            priority=self.priority,
            tags=self.tags,
            tenant=self.tenant,
            timeout_s=self.timeout_s,
            keys=self.keys,
            trace=self.trace,
            starter=starter,
            is_recorded_later=True,
        )
        if not level_1.applies(state):
            x.started_by, x.by_admin = (self.initiator,) if self.initiator else (), self.by_admin
            x.skips_failure_handler = self.skips_failure_handler
            record_initiator(t, x)
        if self.row is not None:
            state.extensions.only(ValueProtection).create_keys(t, x, self.row)
        if self.refused:
            t.recorder.begin_recording(x)
            end_execution(
                t,
                x,
                definition.program,
                "failed",
                StepError(MESSAGE_REFUSED, self.refused, None, retryable=False),
            )
            return StartAccepted(x.id, x)
        if self.label:
            record_routing(t, x, self.label, self.draw)
        program = definition.program
        if key is not None:
            if (signal := options.signal) is not None:
                accept_signal(
                    t,
                    x,
                    program,
                    signal.name,
                    signal.payload,
                    key=signal.key,
                    digest=signal.digest,
                    by=signal.by,
                )
                remember_signal(state, key, signal.key, signal.digest, x.id)
            begin_keyed(t, x, program, key[2], options, passes_budgets=self.passes_budgets)
        else:
            is_unlimited = program.workflow_concurrency is None and program.workflow_rate is None
            is_plain = (
                is_unlimited and starter is None and self.row is None and is_unchecked and not x.release
            )
            t.recorder.begin_recording(x, is_plain=is_plain)
            begin(t, x, program, is_admitted=is_admitted)
        if starter is not None:
            trigger_rows_of(state, starter).accepted(t, x, starter)
        return StartAccepted(x.id, x)

    def _business_key(self, program: Program, level: int) -> BusinessKey:
        key = self.options.business_key if self.options is not None else ""
        if not key and program.plan.key is not None:
            keys = self.keys or compute_keys_or_shared(
                program.keys, self.context, self.tenant, self.id, level=level
            )
            key = program.business_key_in(keys)
        return self.tenant, workflow_name(self.workflow_id, self.plan), key

    def _join(self, t: Transition, x: Execution) -> CommandResponse:
        """Answer with an existing execution. If that still collects starts, it receives these inputs."""
        if (refused := self._claim_existing(t, x, "joined")) is not None:
            return refused
        if x.gate != Gate.WINDOW or (pending := x.pending_start) is None:
            return StartAccepted(x.id, x, self.starter is None)  # A trigger's delivery is no duplicate.
        t.touch(x)
        program = t.state.definitions[x.plan].program
        is_batch = program.plan.window is not None and program.plan.window.size > 0
        protection = t.state.extensions.only(ValueProtection)
        if pending.inputs_key:
            protection.discard_key(t, x, pending.inputs_key)
            pending.inputs_key = b""
        if self.row is not None:
            protection.join_keys(t, x, self.row)
            if not is_batch:
                pending.inputs_key = self.row.id
        x.by_admin |= self.by_admin
        pending.passes_budgets |= self.passes_budgets
        record_initiator(t, x)
        if not is_batch:
            x.tags, x.priority = self.tags, self.priority
        if self.plan == x.plan and self.keys is not None:
            x.keys = self.keys
        join_window(t, x, self.context, self._options())
        return StartAccepted(x.id, x)

    def _route_signal(
        self, t: Transition, key: BusinessKey, signal: KeyedSignal
    ) -> StartAccepted | CommandRefused | None:
        """Deliver the signal to a live execution of the key. Return None if it needs a new execution."""
        earlier, digest = first_receiver(t.state, key, signal.key)
        if earlier:
            repeated = StartAccepted(earlier, t.state.executions.get(earlier), True)
            return reused_signal_key(digest, signal.digest) or repeated
        if missing := t.state.payloads.reference_problem(self.tenant, signal.payload):
            return CommandRefused("payload_unknown", missing)
        x = choose_receiver(t.state, key, signal, self.row.id if self.row is not None else b"")
        if not isinstance(x, Execution):
            return x
        readers = signal.readers[x.plan]
        command = Signal(
            x.id,
            signal.name,
            signal.payload,
            signal.key,
            signal.by,
            None,
            readers,
            times_migrated(x),
            signal.digest,
        )
        if (refused := command.refusal(t) or self._claim_existing(t, x, "signalled")) is not None:
            return refused
        command.apply(t)
        remember_signal(t.state, key, signal.key, signal.digest, x.id)
        return StartAccepted(x.id, x)

    def _claim_existing(self, t: Transition, x: Execution, how: str) -> CommandRefused | None:
        """Record that an existing execution takes the place of a new one, unless the trigger refuses that."""
        if self.starter is not None:
            rows = trigger_rows_of(t.state, self.starter)
            start = TriggerStart(x.id, self.tenant, self.claim, "", how, acts_now=how == "signalled")
            claimed = rows.claim(t, start, self.starter, "")
            if isinstance(claimed, CommandRefused):
                return claimed
            rows.joined(t, x, claimed)
        first, is_waiting = x.starter, x.gate != Gate.OPEN
        if first and is_waiting and not first.has_other_callers and not first.has_same_source(self.starter):
            t.touch(x)
            x.starter = replace(first, has_other_callers=True)
        remember_joined(t.state, self, x.id)
        return None

    def _options(self) -> StartOptions:
        """Return the options. A trigger's start queues by default, because nobody would repeat it."""
        options = self.options or NO_OPTIONS
        return (
            options if options.on_conflict or self.starter is None else replace(options, on_conflict="queue")
        )

    def audit_outcome(self, execution_id: str) -> AuditDescription:
        """Describe an accepted start with options, which may have reached an existing execution."""
        if self.options is not None and self.options.signal is not None and execution_id != self.id:
            operation = "updateExecution" if self.options.signal.is_update else "signalExecution"
            return AuditDescription(operation, execution_id, self.options.signal.name)
        return self.audit_description()._replace(target=execution_id)

    def audit_description(self) -> AuditDescription:
        by = (
            f" for {self.starter.table.removesuffix('s')} {self.starter.name}"
            if self.starter is not None
            else ""
        )
        return AuditDescription("startExecution", self.id, self.workflow_id + by)
