"""Turns operator requests (cancel, pause, resume, terminate, retry, skip, resolve) into commands."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Protocol

from msgspec.structs import asdict, replace

from node.authorization.caller import current_caller, resolve_actor
from node.coordinator.engine import ExecutionView
from node.coordinator.leader.admission.starts import StartHandler
from node.coordinator.leader.command_log import CommandLog
from node.coordinator.leader.operations.approval_bypass import check_skip
from node.coordinator.leader.operations.failed_steps import (
    check_failed_step,
    check_has_result,
    editable_record,
    is_last_obstacle,
    is_only_compensated,
)
from node.coordinator.leader.operations.replacement_checks import ReplacementChecks
from node.coordinator.leader.operations.reruns import check_not_refused
from node.coordinator.leader.reads.execution_reads import ExecutionReader
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.coordinator.leader.scheduling.dispatcher import Dispatcher
from node.coordinator.leader.scheduling.scheduler import Scheduler
from node.coordinator.leader.security.authorizer import Authorizer
from node.coordinator.leader.security.token_permission import may_create_tokens
from node.coordinator.leader.versions.definition_store import DefinitionStore
from node.coordinator.operations import (
    InPlaceOperation,
    PauseOperation,
    ResolveOperation,
    ResumeOperation,
    RetryOperation,
    SkipOperation,
    TerminateOperation,
)
from node.coordinator.replica import Replica
from node.coordinator.run import commands as c
from node.coordinator.run.commands.interventions import Intervene
from node.coordinator.run.commands.resolutions import in_doubt_key, not_in_doubt_text
from node.coordinator.run.interventions.operation_rules import (
    cannot_skip,
    ended_text,
    is_repetition,
    segment_of,
    start_again_command,
)
from node.coordinator.run.retries.findings import add_to_record
from node.coordinator.run.retries.retry_tracking import AnyEntry, belongs_to, resolved_by_key
from node.coordinator.run.retries.revival import why_values_are_gone, why_writes_would_repeat
from node.coordinator.settings import Settings
from node.coordinator.state.executions.deadletters import PAUSE, DeadLetter
from node.coordinator.state.executions.execution import Execution, Stage, encode_execution
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import Finding, place_key
from node.coordinator.state.executions.scopes import decided_status, is_compensated, scope_at, times_migrated
from node.errors import Compensated, Conflict, ConsentRequired, NotFound, Overloaded, TooLarge
from node.language.messages import ControlPlan
from node.schema.feature_levels import LEVEL_0_24


class ResendCheck(Protocol):
    """Raises an error if an operation would send an in-doubt write again. It runs just before the proposal."""

    async def retry(self, x: Execution, program: Program, runs_again: Callable[[AnyEntry], bool]) -> None:
        """Check the selected steps of a failed execution, whose record is locked."""

    async def redrive(self, dead_letters: Iterable[DeadLetter]) -> None:
        """Check the dead letters that resuming an execution redrives."""


class OperationHandler:
    """Executes operations on executions. `_reviving` holds the ended executions that are being restored to
    the state.
    """

    def __init__(
        self,
        *,
        replica: Replica,
        settings: Settings,
        scheduler: Scheduler,
        dispatcher: Dispatcher,
        commands: CommandLog,
        authorizer: Authorizer,
        executions: ExecutionReader,
        definitions: DefinitionStore,
        starts: StartHandler,
        replacements: ReplacementChecks,
    ) -> None:
        self._replica = replica
        self._settings = settings
        self._scheduler = scheduler
        self._dispatcher = dispatcher
        self._commands = commands
        self._authorizer = authorizer
        self._executions = executions
        self._definitions = definitions
        self._starts = starts
        self._replacements = replacements
        self._reviving: set[str] = set()

    async def cancel(self, execution_id: str, *, reason: str = "") -> ExecutionView:
        """Cancel an execution, durably on return. Raises NotFound, or Conflict if it has already ended."""
        _loaded = await self._executions.load(execution_id)
        try:
            x = await self._commands.propose(c.Cancel(execution_id, reason[:1000]), size=len(reason))
        except NotFound:
            ended, _ = await self._executions.ended(execution_id)
            raise Conflict(ended_text(ended)) from None
        return self._executions.view(x)

    async def execute(
        self, id: str, operation: InPlaceOperation, *, key: str = "", check: ResendCheck | None = None
    ) -> ExecutionView:
        """Apply an operation, durably on return. Repeating it with the same key has no effect.

        Raises NotFound, Overloaded, or Conflict with a suggestion of what would work.
        """
        if self._executions.live(id) is None:
            await self._executions.ended(id)  # Raises NotFound unless the caller can see it.
        (by, claimed_by), reason = resolve_actor(operation.by), operation.reason
        size = len(by) + len(claimed_by) + len(reason)
        command: c.Command
        match operation:
            case PauseOperation():
                command = c.Pause(id, by, reason, key, claimed_by)
            case ResumeOperation():
                command = await self._checked_resume(c.Resume(id, by, reason, key, claimed_by), check)
            case TerminateOperation():
                command = c.Terminate(id, by, reason, key, claimed_by)
            case RetryOperation():
                return await self._revive(id, operation, key, check)
            case SkipOperation():
                return await self._skip(id, operation, key, check)
            case ResolveOperation():
                return await self._resolve(id, operation, key, check)
        try:
            x: Execution = await self._commands.propose(command, size=size)
        except NotFound:
            ended, plan = await self._executions.ended(id)
            if is_repetition(ended, key):
                return view_of(ended, plan, nobody_runs, meters=self._executions.meters)
            raise Conflict(ended_text(ended)) from None
        return self._executions.view(x)

    async def _checked_resume(self, resume: c.Resume, check: ResendCheck | None) -> c.Resume:
        """Check the steps that the `pause` policy has stopped, because resuming runs them again."""
        state = self._replica.state
        x = state.executions.get(resume.id)
        if check is None or x is None or x.paused is None or is_repetition(x, resume.key):
            return resume
        stopped = [each for each in state.deadletters.of_execution(x.id) if each.kind == PAUSE]
        can_stop = PAUSE in state.definitions[x.plan].program.exhausted
        await check.redrive(stopped)
        if not can_stop or state.level < LEVEL_0_24:
            return resume
        return c.CheckedResume(**asdict(resume), checked=tuple(each.number for each in stopped))

    # ---- Resolve -------------------------------------------------------------------------------------------

    async def _resolve(
        self, id: str, operation: ResolveOperation, key: str, check: ResendCheck | None
    ) -> ExecutionView:
        if (x := self._replica.state.executions.get(id)) is not None:
            program = self._replica.state.definitions[x.plan].program
            finding = await self._checked_finding(x, program, operation)
            command = c.ResolveWrite(
                id,
                finding.step,
                finding.path,
                finding.value,
                finding.by,
                finding.reason,
                key,
                finding.claimed_by,
            )
            size = len(finding.value or b"") + len(finding.by) + len(finding.claimed_by) + len(finding.reason)
            with suppress(NotFound):  # The execution has ended in the meantime.
                return self._executions.view(await self._commands.propose(command, size=size))
        with self.holding_record(id):
            ended, plan = await self._executions.ended(id)
            if not is_repetition(ended, key):
                ended = await self._resolve_ended(ended, Program(plan), operation, key, check)
        if not ended.status:
            return self._executions.view(ended)
        return view_of(ended, plan, nobody_runs, meters=self._executions.meters)

    async def _checked_finding(self, x: Execution, program: Program, operation: ResolveOperation) -> Finding:
        """Authorize a person's finding about an in-doubt write. Its result is in the stored form."""
        self._authorizer.check_intervention(x.workflow_id)
        value = operation.value
        if value is not None:
            step = self._step_index(program.plan, operation.step)
            check_has_result(x, operation)
            value = await self._replacements.prepare_replacement_result(
                x, program, step, value, operation.path, is_compensated=is_only_compensated(x, operation)
            )
        by, claimed_by = resolve_actor(operation.by)
        return Finding(operation.step, operation.path, value, by, claimed_by, operation.reason)

    async def _resolve_ended(
        self,
        ended: Execution,
        program: Program,
        operation: ResolveOperation,
        key: str,
        check: ResendCheck | None,
    ) -> Execution:
        """Store the finding. Continue the execution if the write took effect, and a retry needs no consent."""
        state, step, path = self._replica.state, operation.step, operation.path
        if state.level < LEVEL_0_24:
            raise Conflict(
                f"{ended_text(ended)}; resolving its writes requires cluster feature level {LEVEL_0_24}. Until "
                "then, supply the result of a failed top-level step with `thaiyyal-node executions skip`"
            )
        x = editable_record(state, ended, program)
        if (place := in_doubt_key(x, step, path)) is None:
            raise Conflict(not_in_doubt_text(x, step, path))
        if problem := why_values_are_gone(state, x):
            raise Conflict(f"execution {x.id} cannot be changed: {problem}")
        finding = await self._checked_finding(x, program, operation)
        if place == place_key(step, path):
            add_to_record(x, program, finding)
        else:  # Its input was edited since, so the step's result is that of another request.
            resolved_by_key(x, place)
        took_effect = finding.value is not None
        command = c.ResolveEndedWrite(
            x.id, b"", finding.by, finding.reason, key, -1, b"", finding.claimed_by, step, path, took_effect
        )
        if took_effect and is_last_obstacle(x, program, step, path):
            with suppress(Conflict, ConsentRequired, Overloaded):
                self._check_revivable(x, program)
                return await self._continue(x, program, replace(command, continues=True), check)
        record = encode_execution(x)
        stored: Execution = await self.propose_with_definition(
            replace(command, record=record), x, program.plan, len(record)
        )
        return stored

    # ---- Retry ---------------------------------------------------------------------------------------------

    async def _revive(
        self, id: str, operation: RetryOperation | SkipOperation, key: str, check: ResendCheck | None
    ) -> ExecutionView:
        """Restore a failed execution to the state. A skip also supplies the result of the failed step."""
        with self.holding_record(id):
            return await self._revive_locked(id, operation, key, check)

    @contextmanager
    def holding_record(self, id: str) -> Iterator[None]:
        """Lock an ended execution's record, from reading it until the resulting command is applied. Raises
        Conflict.
        """
        if id in self._reviving:
            raise Conflict(f"execution {id} is being retried or re-encrypted; try again")
        self._reviving.add(id)
        try:
            yield
        finally:
            self._reviving.discard(id)

    async def _revive_locked(
        self, id: str, operation: RetryOperation | SkipOperation, key: str, check: ResendCheck | None
    ) -> ExecutionView:
        x = self._replica.state.executions.get(id)
        if x is not None:
            if is_repetition(x, key):
                return self._executions.view(x)
            state = "ending" if decided_status(x) else "live"
            raise Conflict(f"execution {id} is {state}; only a failed execution can be retried")
        ended, plan = await self._executions.ended(id)
        if is_repetition(ended, key):
            return view_of(ended, plan, nobody_runs, meters=self._executions.meters)
        program = Program(plan)
        self._check_revivable(ended, program)
        by, claimed_by = resolve_actor(operation.by)
        revive = c.Revive(id, b"", by, operation.reason, key, claimed_by=claimed_by)
        if isinstance(operation, RetryOperation):
            return self._executions.view(await self._continue(ended, program, revive, check))
        step, path = self._step_index(plan, operation.step), operation.path
        is_direct = check_failed_step(self._replica.state, ended, program, step, path)
        value = await self._replacements.prepare_replacement_result(
            ended, program, step, operation.value, path
        )
        if is_direct:
            revive = replace(revive, step=step, value=value)
        else:
            ended = editable_record(self._replica.state, ended, program)
            finding = Finding(operation.step, path, value, by, claimed_by, operation.reason, is_skip=True)
            add_to_record(ended, program, finding)
        return self._executions.view(await self._continue(ended, program, revive, check, skip=operation))

    def _check_revivable(self, x: Execution, program: Program) -> None:
        """Raise Conflict unless the ended execution is one that a retry can continue."""
        if x.saga is not None and x.saga.restarted_as:
            raise Conflict(ended_text(x))
        if is_compensated(x):
            raise Compensated(
                f"execution {x.id} cannot continue, because its writes were compensated; to start it again with the "
                f"same inputs, run `{start_again_command(x, program)}`"
            )
        if x.status != "failed":
            advice = "" if x.status == "completed" else " (fork it instead)"
            raise Conflict(f"execution {x.id} is {x.status}; only a failed execution can be retried{advice}")
        check_not_refused(x)
        if len(x.journal) > self._settings.limits.journal_max:
            raise Conflict(
                f"the history of execution {x.id} is too long to continue (limit journal_max); fork it instead"
            )

    async def _continue(
        self,
        x: Execution,
        program: Program,
        revive: c.Revive,
        check: ResendCheck | None,
        *,
        skip: SkipOperation | None = None,
    ) -> Execution:
        """Check the steps that would run again, and propose `revive` with the record of `x`."""
        state, step = self._replica.state, revive.step
        is_skipped = belongs_to(program, segment_of(program, step), ()) if step >= 0 else lambda _: False
        if problem := why_writes_would_repeat(state, x, program, lambda each: not is_skipped(each)):
            raise Conflict(f"execution {x.id} was not retried: {problem}")
        self._check_admission(x)
        if skip is not None:
            self._authorizer.check_intervention(x.workflow_id)
        if check is not None:
            await check.retry(x, program, lambda each: not is_skipped(each))
        by_admin = x.by_admin or may_create_tokens(self._authorizer, current_caller())
        revive = replace(revive, record=encode_execution(replace(x, by_admin=by_admin)))
        command = revive if skip is None else self._as_skip(revive, skip)
        revived: Execution = await self.propose_with_definition(
            command, x, program.plan, len(revive.record) + len(revive.value)
        )
        return revived

    def _check_admission(self, x: Execution) -> None:
        refusal = self._starts.refusal(x.tenant)
        if refusal is not None:
            raise refusal

    async def propose_with_definition(
        self, command: c.Command, source: Execution, plan: ControlPlan, size: int
    ) -> Any:
        """Propose the command, preceded by the definition of `source` if that is not in the state."""
        if size > self._settings.value_bytes_max:
            raise TooLarge(f"execution {source.id} holds {size} bytes (limit value_bytes_max)")
        first = await self._definitions.command_to_restore(source, plan)
        if first is not None:
            size += len(first.payload) + len(first.control)
        return await self._commands.propose(command, size=size, first=first)

    @staticmethod
    def _step_index(plan: ControlPlan, name: str) -> int:
        if name not in plan.step_ids:
            raise NotFound(f"the workflow has no step {name!r}")
        return plan.step_ids.index(name)

    # ---- Skip ----------------------------------------------------------------------------------------------

    def _as_skip(self, command: c.SkipStep | c.Revive, operation: SkipOperation) -> c.Command:
        return Intervene(command, f"step {operation.step}")

    async def _skip(
        self, id: str, operation: SkipOperation, key: str, check: ResendCheck | None
    ) -> ExecutionView:
        """Skip a step that is not running. It is first removed from the ready queues, so that it cannot start."""
        x = self._replica.state.executions.get(id)
        if x is None:
            return await self._revive(id, operation, key, check)
        if is_repetition(x, key):
            return self._executions.view(x)
        program = self._replica.state.definitions[x.plan].program
        step = self._step_index(program.plan, operation.step)
        value = await self._replacements.prepare_replacement_result(
            x, program, step, operation.value, operation.path
        )
        if x.plan != program.plan.hash:
            raise Conflict(f"execution {id} was migrated in the meantime; try again")
        caller = current_caller()
        by_admin = caller is None or caller.role == "admin"
        check_skip(self._replica.state, x, step, operation.path, by_admin=by_admin)
        refusal = cannot_skip(self._replica.state, x, program, step, operation.path)
        if refusal is not None:
            raise Conflict(refusal)
        self._authorizer.check_intervention(x.workflow_id)
        segment = segment_of(program, step)
        scope = scope_at(x, program, segment, operation.path)
        assert scope is not None, "it can be skipped"
        attempt = scope.attempts[segment]
        taken = None
        if attempt.stage == Stage.ACTIVE:
            attempt_key = (x.id, segment, scope.path, attempt.number)
            taken = self._dispatcher.set_aside(attempt_key)
            if taken is None:
                worker = self._scheduler.assignments.worker_of(attempt_key)
                at = f" at worker {worker.id}" if worker is not None else ""
                raise Conflict(
                    f"step {operation.step} is running{at}; only a waiting or failed step can be skipped"
                )
        (by, claimed_by), reason = resolve_actor(operation.by), operation.reason
        skip = c.SkipStep(id, step, operation.path, value, by, reason, key, claimed_by, times_migrated(x))
        command = self._as_skip(skip, operation)
        try:
            x = await self._commands.propose(command, size=len(value) + len(by) + len(reason))
        except NotFound:
            return await self._revive(id, operation, key, check)  # The execution has ended in the meantime.
        finally:
            if taken is not None:
                self._dispatcher.put_back(taken)
        return self._executions.view(x)
