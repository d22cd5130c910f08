"""Refuses to repeat a write under a new idempotency key, unless the caller has set `repeat_writes`.

A fork, a resent delivery and an edited input all use new keys, so even a repeatable write may take effect twice. For
the same reason, a retry or fork must not repeat the write of a relative (see sent.py). A write needs no consent if it
was definitely refused, never reached, compensated, or resolved as having had no effect.

The writes of an execution that has not ended all count as sent, because it may send them at any moment. The decision
therefore does not depend on whether one of them is sent just before or just after the check.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec.structs import replace

from node.api.shared.writes.report import StepAtPath, resolve_command
from node.api.shared.writes.resent import CHECKED_AT_ONCE, InDoubtCheck, join_names
from node.api.shared.writes.sent import SentWrites, WriteFinder, is_link_of, pending_steps, retried_steps
from node.coordinator.operations import ForkPreview
from node.coordinator.run.commands.operations import format_place
from node.coordinator.run.retries.legacy_retries import with_retry_state
from node.coordinator.run.retries.loop_progress import is_loop
from node.coordinator.run.retries.retry_tracking import AnyEntry, belongs_to, child_link
from node.coordinator.state.executions.deadletters import DeadLetter, letter_id
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import RetryState, place_key
from node.errors import Conflict, ConsentRequired, Forbidden, NotFound, NotRecorded

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


async def check_fork(
    coordinator: Coordinator,
    origin: Execution,
    own: Program,
    fork: Execution,
    program: Program,
    *,
    known: ForkPreview | None,
    preview: Callable[[], Awaitable[ForkPreview]],
) -> None:
    """Raise `ConsentRequired` if a fork would repeat a write of its origin or of another relative.

    `own` is the origin's program. `known` is the fork's preview if there is one already. Otherwise `preview` computes
    it, but only for loops.
    """
    sent = SentWrites(coordinator, origin, own)
    pending = [step for step in pending_steps(fork, program) if step in sent.steps]
    places: list[StepAtPath] = [(step, ()) for step in pending]
    if origin.status and known is None and any(own.scope_of[sent.steps[step]] for step in pending):
        with suppress(NotRecorded):
            known = await preview()
    if origin.status and known is not None and known.counts["writes_again"] == len(known.writes_again):
        places = [(write.step, write.path) for write in known.writes_again]
    if names := await WriteFinder(coordinator).names(sent, places):
        raise _refusal("the fork", names, origin, _instead_of_fork(sent, places))
    if names := await _made_by_relatives(coordinator, fork, program):
        raise _refusal("the fork", names, None, "To avoid that, use the execution that has made them")


def _instead_of_fork(sent: SentWrites, places: Sequence[StepAtPath]) -> str:
    """Return the advice for a fork that would repeat the writes of its origin at these places."""
    x = sent.x
    if not x.status:
        return "To avoid that, wait until it has ended, or cancel it"
    if in_doubt := [place for place in places if place in sent.in_doubt]:
        return (
            "Check the service, and resolve each in-doubt write first: "
            f"`{resolve_command(x, *in_doubt[0])}` with `--no-effect` or `--took-effect`"
        )
    return "To avoid that, fork from a step or iteration that these writes do not depend on, and leave them unchanged"


async def with_writes_of_relatives(
    coordinator: Coordinator, preview: ForkPreview, fork: Execution, program: Program
) -> ForkPreview:
    """Add a line to a fork's preview if it would repeat the writes of a relative other than its origin."""
    names = await _made_by_relatives(coordinator, fork, program)
    lines = [f"may repeat the writes of another execution: {join_names(names)}"] if names else []
    return replace(preview, lines=[*preview.lines, *lines])


async def _made_by_relatives(coordinator: Coordinator, fork: Execution, program: Program) -> list[str]:
    steps = pending_steps(fork, program)
    return await WriteFinder(coordinator).names_in_relatives(fork, program, steps, checked=fork.origin or "")


async def repeated_by_retry(
    coordinator: Coordinator, x: Execution, program: Program, skipped: str = ""
) -> list[str]:
    """Return the writes of relatives that a retry would repeat. The step `skipped` does not run."""
    steps = [step for step in retried_steps(x, program) if step != skipped]
    # The relatives that had ended when this execution was created were checked at that time.
    names = await WriteFinder(coordinator, since=x.created_at).names_in_relatives(x, program, steps)
    if steps and not names:
        x = with_retry_state(coordinator.state, x, program)
        names = await WriteFinder(coordinator).names_in_forks_of_children(x, is_link_of(steps))
    return names


class RetryCheck(InDoubtCheck):
    """Checks a retry or redrive for in-doubt writes, and for writes that a relative has made.

    The step `skipped` does not run. `repeat_writes` is None if the request has no such field.
    """

    def __init__(
        self,
        coordinator: Coordinator,
        *,
        resend_unknown: bool = False,
        repeat_writes: bool | None = False,
        skipped: str = "",
    ) -> None:
        super().__init__(coordinator)
        self._resend_unknown, self._repeat_writes, self._skipped = resend_unknown, repeat_writes, skipped

    async def retry(self, x: Execution, program: Program, runs_again: Callable[[AnyEntry], bool]) -> None:
        """Check the unfinished steps of a failed execution."""
        if not self._repeat_writes and (
            names := await repeated_by_retry(self._coordinator, x, program, self._skipped)
        ):
            raise _refusal("the retry", names, None, "To avoid that, leave this execution as it is")
        if not self._resend_unknown:
            await super().retry(x, program, runs_again)

    async def redrive(self, dead_letters: Iterable[DeadLetter]) -> None:
        """Check the steps that wait as these dead letters."""
        dead_letters = list(dead_letters)
        for count, dead_letter in enumerate(() if self._repeat_writes else dead_letters, start=1):
            await self._check_children(dead_letter)
            if count % CHECKED_AT_ONCE == 0:
                await asyncio.sleep(0)
        if not self._resend_unknown:
            await super().redrive(dead_letters)

    async def _check_children(self, dead_letter: DeadLetter) -> None:
        """Check the children that a redrive continues. A fork of the live execution itself has had consent."""
        state, segment, path = self._coordinator.state, dead_letter.segment, dead_letter.path
        if dead_letter.number not in state.deadletters.letters:
            return
        x = state.executions[dead_letter.execution_id]
        program, finder = state.definitions[x.plan].program, WriteFinder(self._coordinator)
        if not program.has_effects[segment] or program.writes[segment] or segment == program.function_segment:
            return
        x = with_retry_state(state, x, program)
        if is_loop(program, segment):
            names = await finder.names_in_forks_of_children(x, belongs_to(program, segment, path))
        else:
            link = child_link(x, program, segment, path)
            names = await finder.names_in_forks_of(x.tenant, [link.execution_id] if link is not None else [])
        if not names:
            return
        id = letter_id(dead_letter.number)
        instead = f"To avoid that, supply the result: `thaiyyal-node dead-letters resolve {id} --value JSON`"
        refusal = _refusal("the redrive", names, None, instead)
        if self._repeat_writes is None:
            raise Conflict(
                f"{refusal.message}. To accept it, run `thaiyyal-node dead-letters redrive {id} --yes`"
            )
        raise refusal


async def check_rerun(coordinator: Coordinator, execution_id: str) -> None:
    """Raise `ConsentRequired` if running an execution's request again would repeat a write."""
    instead = "To continue a failed execution instead, use `thaiyyal-node executions retry`"
    try:
        x, plan = await coordinator.executions.live_or_ended(execution_id)
    except NotFound, Forbidden:
        text = f"a new execution would repeat any writes of execution {execution_id}, which cannot be listed"
        raise ConsentRequired(text, field="repeat_writes") from None
    sent = SentWrites(coordinator, x, Program(plan))
    if names := await WriteFinder(coordinator).names(sent, [(step, ()) for step in sent.steps]):
        raise _refusal("a new execution", names, x, instead)


async def check_edited_input(
    coordinator: Coordinator, x: Execution, program: Program, segment: int, path: tuple[int, ...]
) -> None:
    """Raise `ConsentRequired` if a new input for a waiting step would repeat its write, or those of its child."""
    x = with_retry_state(coordinator.state, x, program)
    step, entries = program.last_steps[segment], x.retry_state or RetryState()
    names: list[str] = []
    if place_key(step, path) in entries.in_doubt:
        names = [f"{format_place(step, path)} (in doubt)"]
    elif place_key(step, path) in entries.retained_keys:
        names = [format_place(step, path)]
    elif (link := child_link(x, program, segment, path)) is not None:
        names = await WriteFinder(coordinator).names_in_child(link.execution_id, format_place(step, path))
    if names:
        raise _refusal("the edited input", names, None, "To avoid that, leave the input as it is")


def _refusal(cause: str, names: Sequence[str], origin: Execution | None, instead: str) -> ConsentRequired:
    is_live = origin is not None and not origin.status
    return ConsentRequired(
        f"{cause} would repeat these writes under new idempotency keys, so they may take effect twice: "
        f"{join_names(names)}. {'The original execution has not ended, and may still send them. ' * is_live}{instead}",
        field="repeat_writes",
    )
