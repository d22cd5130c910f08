"""The leader queries and mutations for dead letters.

A bulk change is a sequence of commands, each for a chunk of limited size. A chunk is safe to retry: the leader joins a
request that is already running, and dead letters that an earlier leader has handled are no longer in the table. Dead
letters created in the meantime have higher numbers than the newest one at the start, so nothing is changed twice.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left, bisect_right
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from node.api.shared.writes.repeated import RetryCheck, check_edited_input
from node.api.shared.writes.report import report_writes
from node.authorization.caller import masked_reads
from node.authorization.tenants import may_see
from node.cluster.rpc.queries import LeaderCaller, Mutation, Query
from node.coordinator.engine import ExecutionView
from node.coordinator.leader.operations.replacement_values import check_replacement_value
from node.coordinator.run import commands as c
from node.coordinator.run.commands.interventions import CHANGED, Intervene, Wrapped
from node.coordinator.run.retries.loop_progress import is_loop
from node.coordinator.run.retries.retry_tracking import belongs_to
from node.coordinator.run.retries.revival import why_writes_would_repeat
from node.coordinator.state.executions.deadletters import DeadLetter, letter_id, number_of
from node.coordinator.state.executions.journal import EntryKind
from node.coordinator.state.retention_rules import is_retained
from node.errors import Conflict, NotFound, RequestInvalid
from node.features.dead_letters.views import (
    SHOWN_CHARS_MAX,
    BulkAction,
    DeadLetterAction,
    DeadLetterBulkResult,
    DeadLetterChunkResult,
    DeadLetterFilter,
    DeadLetterGroup,
    DeadLetterGroups,
    DeadLetterView,
    dead_letter_inputs,
    dead_letter_view,
    matches,
)
from node.schema.pages import Page
from node.values.fields import BigValue

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

SAMPLE_SIZE: Final = 5
"""The number of dead letters that a dry run shows."""
CHUNK_SIZE: Final = 500
"""The number of dead letters in one chunk of a bulk change."""
_SCAN_CHUNK_SIZE: Final = 2000  # Dead letters scanned before yielding to the event loop (about 2 ms).
_CHANGED_PER_COMMAND: Final = 100  # Limited, because each dead letter may end an execution.


class ListDeadLetters(Query[Page[DeadLetterView]], frozen=True, tag=1):
    """Lists dead letters, newest first. The cursor is the ID of the last one on the previous page."""

    method = "engine.letters"
    allowed_callers = "any node"
    allows_local_read = True
    filter: DeadLetterFilter
    limit: int = 50
    cursor: str | None = None

    async def execute(self, leader: Coordinator) -> Page[DeadLetterView]:
        below = None
        if self.cursor is not None:
            below = number_of(self.cursor)
            if below is None:
                raise RequestInvalid(f"{self.cursor!r} is not a valid cursor for this list", status=400)
        limit = max(1, min(self.limit, leader.settings.list_limit_max))
        items: list[DeadLetterView] = []
        async for dead_letter in _matching(leader, self.filter, below=below):
            if len(items) == limit:
                return Page(items, items[-1].id)
            items.append(dead_letter_view(leader.state, dead_letter, in_list=True))
        return Page(items, None)


class GroupDeadLetters(Query[DeadLetterGroups], frozen=True, tag=2):
    """Groups dead letters by fingerprint, largest group first."""

    method = "engine.letters"
    allowed_callers = "any node"
    allows_local_read = True
    filter: DeadLetterFilter
    limit: int = 100

    async def execute(self, leader: Coordinator) -> DeadLetterGroups:
        newest: dict[str, DeadLetter] = {}
        counts: dict[str, int] = {}
        first: dict[str, float] = {}
        queues: dict[str, set[str]] = {}
        async for dead_letter in _matching(leader, self.filter):
            key = dead_letter.fingerprint
            newest.setdefault(key, dead_letter)
            counts[key] = counts.get(key, 0) + 1
            first[key] = min(first.get(key, dead_letter.at), dead_letter.at)
            queues.setdefault(key, set()).add(dead_letter.queue)
        largest = sorted(counts, key=lambda key: (-counts[key], key))
        groups = [
            DeadLetterGroup(
                fingerprint=key,
                count=counts[key],
                first_at=first[key],
                last_at=newest[key].at,
                workflow_id=newest[key].workflow_id,
                step=newest[key].step,
                code=newest[key].error.code,
                message=newest[key].error.message[:SHOWN_CHARS_MAX],
                queues=sorted(queues[key]),
                sample=letter_id(newest[key].number),
            )
            for key in largest[: max(1, min(self.limit, leader.settings.list_limit_max))]
        ]
        return DeadLetterGroups(groups, sum(counts.values()), len(counts))


class GetDeadLetter(Query[DeadLetterView], frozen=True, tag=3):
    """Returns a dead letter, optionally with its step's inputs. Raises `NotFound` if it no longer waits."""

    method = "engine.letters"
    allowed_callers = "any node"
    allows_local_read = True
    id: str
    with_inputs: bool = False
    with_writes: bool = True  # Finding them reads the execution's whole history. Older leaders always do.

    async def execute(self, leader: Coordinator) -> DeadLetterView:
        dead_letter = _find(leader, self.id)
        state = leader.state
        view = dead_letter_view(state, dead_letter)
        x = state.executions[dead_letter.execution_id]
        program = state.definitions[x.plan].program
        if self.with_inputs:
            values, item = dead_letter_inputs(state, dead_letter)
            inputs = {program.plan.step_ids[step]: value for step, value in values.items()}
            view = replace(view, inputs=inputs, item=item)
        if not self.with_writes:
            return view
        writes = (await report_writes(leader, x, program, dead_letter)).writes
        # The report lacks the writes that release 0.22.0 sent, but the error still shows whether the
        # step's own write is in doubt.
        is_own_doubt = view.in_doubt and program.writes[dead_letter.segment]
        return replace(view, writes=writes, in_doubt=is_own_doubt or any(write.in_doubt for write in writes))


class PreviewDeadLetters(Query[DeadLetterBulkResult], frozen=True, tag=4):
    """Counts and samples the dead letters that a bulk change would affect."""

    method = "engine.letters"
    allowed_callers = "any node"
    filter: DeadLetterFilter

    async def execute(self, leader: Coordinator) -> DeadLetterBulkResult:
        matched = up_to = 0  # `up_to` is the newest match, so it reveals nothing about other dead letters.
        sample: list[DeadLetterView] = []
        async for dead_letter in _matching(leader, self.filter):
            matched += 1
            up_to = up_to or dead_letter.number
            if len(sample) < SAMPLE_SIZE:
                sample.append(dead_letter_view(leader.state, dead_letter, in_list=True))
        return DeadLetterBulkResult(matched=matched, done=0, up_to=up_to, sample=sample, dry_run=True)


class ChangeDeadLetter(Mutation[ExecutionView], frozen=True, tag=40):
    """Redrives, resolves or purges one dead letter.

    `execution_id` is the dead letter's execution, in which a retried request finds the earlier outcome. `value` is the
    edited input of a redrive, if any, or the result for a resolve. Raises `NotFound`, or `Conflict` with the reason if
    the value cannot be used.
    """

    allowed_callers = "any node"
    action: DeadLetterAction
    id: str
    execution_id: str
    value: BigValue | None = None
    resend_unknown: bool = False
    repeat_writes: bool = False

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ExecutionView:
        try:
            await self._propose(leader, _find(leader, self.id))
        except NotFound:
            if not (in_doubt and await self._is_done(leader)):
                raise
        return await leader.executions.view_by_id(self.execution_id)

    async def _propose(self, leader: Coordinator, dead_letter: DeadLetter) -> None:
        value = self.value
        if self.action == "redrive":
            _check_loop_can_redrive(leader, dead_letter)
        if value is not None:
            _check_value(self.action, value, leader.settings.value_bytes_max)
            x = leader.state.executions[dead_letter.execution_id]
            program = leader.state.definitions[x.plan].program
            edit_target = program.editable_input_source(dead_letter.segment)
            step = (
                program.segments[dead_letter.segment].steps[-1] if self.action == "resolve" else edit_target
            )
            if isinstance(step, int) and step >= 0:
                value = await leader.replacements.prepare_replacement_result(x, program, step, value)
        if self.action == "redrive" and value is None:
            check = RetryCheck(leader, resend_unknown=self.resend_unknown, repeat_writes=self.repeat_writes)
            await check.redrive([dead_letter])
            await leader.commands.propose(c.RedriveDeadLettersCommand([dead_letter.number]))
            return
        leader.authorizer.check_intervention(dead_letter.workflow_id)
        command: Wrapped
        about = f"execution {dead_letter.execution_id}, step {dead_letter.step}"
        if self.action == "redrive":
            if not self.repeat_writes:
                await _check_edit(leader, _find(leader, self.id))
            command, about = (
                c.RedriveDeadLettersCommand([dead_letter.number], value),
                f"{CHANGED}input: {about}",
            )
        elif self.action == "purge":
            command = c.PurgeDeadLettersCommand([dead_letter.number])
        elif value is None:
            raise RequestInvalid(
                "resolving a dead letter requires a value to use as the step's result", status=400
            )
        else:
            command = c.ResolveDeadLetterCommand(dead_letter.number, value)
        await leader.commands.propose(Intervene(command, about), size=len(value or b""))

    async def _is_done(self, leader: Coordinator) -> bool:
        """Return whether the execution's journal shows this action for this dead letter."""
        kind = {"redrive": EntryKind.REDRIVEN, "purge": EntryKind.PURGED, "resolve": EntryKind.RESOLVED}[
            self.action
        ]
        try:
            x = await leader.executions.find(self.execution_id)
        except NotFound:
            return False
        return any(entry.kind == kind and entry.text == self.id for entry in x.journal)


class ChangeDeadLetterChunk(Mutation[DeadLetterChunkResult], frozen=True, tag=41):
    """Applies one chunk of a bulk change, oldest first, to dead letters with numbers above `after`."""

    allowed_callers = "any node"
    action: BulkAction
    filter: DeadLetterFilter
    after: int
    count_max: int = CHUNK_SIZE
    resend_unknown: bool = False

    async def execute(self, leader: Coordinator, in_doubt: bool) -> DeadLetterChunkResult:
        numbers = sorted(leader.state.deadletters.letters)
        chosen: list[int] = []
        after: int | None = None
        sees = leader.authorizer.visibility_filter()
        # If any workflow needs approval, the whole change waits for it.
        if sees is not None and not self.after:
            for workflow_id in sorted(
                {dead_letter.workflow_id async for dead_letter in _matching(leader, self.filter)}
            ):
                self._check_rights(leader, workflow_id)
        for scanned, index in enumerate(range(bisect_right(numbers, self.after), len(numbers)), start=1):
            if scanned % _SCAN_CHUNK_SIZE == 0:
                await asyncio.sleep(0)
            dead_letter = leader.state.deadletters.letters.get(numbers[index])
            if (
                dead_letter is None
                or not may_see(dead_letter.tenant)
                or not matches(self.filter, dead_letter)
            ):
                continue
            if sees is not None:
                if not sees(dead_letter.workflow_id):
                    continue
                self._check_rights(leader, dead_letter.workflow_id)
            state = leader.state
            if self.action == "purge" and is_retained(state, state.executions[dead_letter.execution_id]):
                continue
            chosen.append(dead_letter.number)
            if len(chosen) >= min(self.count_max, CHUNK_SIZE):
                after = dead_letter.number
                break
        if self.action == "redrive":
            check = RetryCheck(leader, resend_unknown=self.resend_unknown, repeat_writes=None)
            await check.redrive(await self._to_check(leader, chosen))
        done = 0
        for start in range(0, len(chosen), _CHANGED_PER_COMMAND):
            batch = chosen[start : start + _CHANGED_PER_COMMAND]
            try:
                done += len(await leader.commands.propose(self._command(leader, batch), size=9 * len(batch)))
            except NotFound:  # The command's only dead letter is already gone.
                continue
        return DeadLetterChunkResult(done, after)

    async def _to_check(self, leader: Coordinator, chosen: list[int]) -> list[DeadLetter]:
        """Return the dead letters of this chunk. The first chunk checks all, so that a refusal changes nothing."""
        if not self.after:
            return [dead_letter async for dead_letter in _matching(leader, self.filter)][::-1]
        dead_letters = leader.state.deadletters.letters
        return [dead_letters[number] for number in chosen if number in dead_letters]

    def _command(self, leader: Coordinator, numbers: list[int]) -> c.Command:
        if self.action == "redrive":
            return c.RedriveDeadLettersCommand(numbers)
        return Intervene(c.PurgeDeadLettersCommand(numbers), f"batch of {len(numbers)}")

    def _check_rights(self, leader: Coordinator, workflow_id: str) -> None:
        leader.authorizer.check_workflow(workflow_id)
        if self.action == "purge":
            leader.authorizer.check_intervention(workflow_id)


async def change_one(
    call_leader: LeaderCaller,
    id: str,
    action: DeadLetterAction,
    value: bytes | None = None,
    *,
    resend_unknown: bool = False,
    repeat_writes: bool = False,
) -> ExecutionView:
    """Change one dead letter, and return once the change is durable. See `ChangeDeadLetter`."""
    execution_id = await execution_of(call_leader, id)
    return await call_leader(ChangeDeadLetter(action, id, execution_id, value, resend_unknown, repeat_writes))


async def execution_of(call_leader: LeaderCaller, id: str) -> str:
    """Return the execution ID of a dead letter."""
    with masked_reads():
        return (await call_leader(GetDeadLetter(id, with_writes=False))).execution_id


async def change_all(
    call_leader: LeaderCaller,
    action: BulkAction,
    filter: DeadLetterFilter,
    *,
    dry_run: bool = False,
    resend_unknown: bool = False,
) -> DeadLetterBulkResult:
    """Redrive or purge all matching dead letters in chunks.

    Each finished chunk is durable. An interrupted change can be retried with the same `up_to`.
    """
    preview = await call_leader(PreviewDeadLetters(filter))
    if dry_run:
        return preview
    filter = replace(filter, up_to=preview.up_to)
    done = 0
    after: int | None = 0
    while after is not None:
        chunk = await call_leader(ChangeDeadLetterChunk(action, filter, after, resend_unknown=resend_unknown))
        done, after = done + chunk.done, chunk.after
    return replace(preview, done=done, dry_run=False)


# ---- at the leader ---------------------------------------------------------------------------------------------------


def _find(leader: Coordinator, id: str) -> DeadLetter:
    number = number_of(id)
    dead_letter = leader.state.deadletters.letters.get(number) if number is not None else None
    unknown = NotFound(f"dead letter {id[:100]!r} does not exist, or was already handled")
    if dead_letter is None or not may_see(dead_letter.tenant):
        raise unknown
    try:
        leader.authorizer.check_workflow(dead_letter.workflow_id)
    except NotFound:
        raise unknown from None
    return dead_letter


async def _matching(
    leader: Coordinator, filter: DeadLetterFilter, *, below: int | None = None
) -> AsyncIterator[DeadLetter]:
    """Yield the matching dead letters that the caller may see, newest first.

    A long scan yields to the event loop, and skips dead letters that are removed in the meantime.
    """
    dead_letters, sees = leader.state.deadletters, leader.authorizer.visibility_filter()
    if filter.execution is None:
        numbers = sorted(dead_letters.letters)
    else:
        numbers = sorted(dead_letter.number for dead_letter in dead_letters.of_execution(filter.execution))
    end = len(numbers)
    if below is not None:
        end = bisect_left(numbers, below)
    if filter.up_to is not None:
        end = min(end, bisect_right(numbers, filter.up_to))
    for scanned, index in enumerate(range(end - 1, -1, -1), start=1):
        if scanned % _SCAN_CHUNK_SIZE == 0:
            await asyncio.sleep(0)
        dead_letter = leader.state.deadletters.letters.get(numbers[index])
        if dead_letter is None or not may_see(dead_letter.tenant) or not matches(filter, dead_letter):
            continue
        if sees is None or sees(dead_letter.workflow_id):
            yield dead_letter


def _check_loop_can_redrive(leader: Coordinator, dead_letter: DeadLetter) -> None:
    """Raise `Conflict` if the dead letter is a loop that would fail again, because it could repeat writes."""
    x = leader.state.executions[dead_letter.execution_id]
    program = leader.state.definitions[x.plan].program
    if is_loop(program, dead_letter.segment):
        is_redriven = belongs_to(program, dead_letter.segment, dead_letter.path)
        if problem := why_writes_would_repeat(leader.state, x, program, is_redriven):
            raise Conflict(f"{letter_id(dead_letter.number)} was not redriven: {problem}")


async def _check_edit(leader: Coordinator, dead_letter: DeadLetter) -> None:
    x = leader.state.executions[dead_letter.execution_id]
    program = leader.state.definitions[x.plan].program
    if not isinstance(
        program.editable_input_source(dead_letter.segment), str
    ):  # Else the command refuses it.
        await check_edited_input(leader, x, program, dead_letter.segment, dead_letter.path)


def _check_value(action: DeadLetterAction, value: bytes, bytes_max: int) -> None:
    if action == "purge":
        raise RequestInvalid("purging a dead letter does not accept a value", status=400)
    check_replacement_value(value, bytes_max)
