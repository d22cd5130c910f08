"""Refuses to repeat a write under a new idempotency key, unless the caller has set `repeat_writes`.

A fork, a resent delivery and an edited input all use new keys, so even a repeatable write may take effect twice. For
the same reason, a retry must not repeat the write of a fork. A write needs no consent if it was definitely refused,
never reached, or compensated.

The writes of an execution that has not ended all count as sent, because it may send them at any moment. The decision
therefore does not depend on whether one of them is sent just before or just after the check.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from node.api.shared.writes.report import CHILDREN_MAX, StepAtPath
from node.api.shared.writes.resent import NAMES_MAX, InDoubtCheck, join_names
from node.coordinator.interface.executions import EntryKind, Program, RetryState, operation_of, place_key
from node.coordinator.interface.rules import (
    AnyEntry,
    child_link,
    forks_of,
    format_place,
    undone_steps,
    with_retry_state,
)
from node.coordinator.interface.state import PHASE_MASK, Execution, SegmentPhase
from node.coordinator.interface.views import ForkPreview
from node.errors import ConsentRequired, Forbidden, NotFound, NotRecorded

if TYPE_CHECKING:
    from node.coordinator.interface.leader import Coordinator

_CHILD: Final = "sub_workflow"
_SETTLED: Final = (SegmentPhase.DONE, SegmentPhase.SKIPPED)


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
    """Raise `ConsentRequired` if a fork would repeat a write of its origin, whose program is `own`.

    `known` is the fork's preview if there is one already. Otherwise `preview` computes it, but only for loops.
    """
    sent = _SentWrites(coordinator, origin, own)
    pending = [
        step
        for step, segment in _effects(program).items()
        if step in sent.steps and _outer_phase(fork, program, segment) not in _SETTLED
    ]
    places: list[StepAtPath] = [(step, ()) for step in pending]
    if origin.status and known is None and any(own.scope_of[sent.steps[step]] for step in pending):
        with suppress(NotRecorded):
            known = await preview()
    if origin.status and known is not None and known.counts["writes_again"] == len(known.writes_again):
        places = [(write.step, write.path) for write in known.writes_again]
    if names := await _ChildReader(coordinator).names(sent, places):
        raise _refusal(
            "the fork",
            names,
            origin,
            "To avoid that, fork from a later step, or continue a failed execution with `thaiyyal-node executions "
            "retry`",
        )


class RetryCheck(InDoubtCheck):
    """Checks a retry for in-doubt writes, and for writes that a fork has made. The step `skipped` does not run."""

    def __init__(
        self,
        coordinator: Coordinator,
        *,
        resend_unknown: bool = False,
        repeat_writes: bool = False,
        skipped: str = "",
    ) -> None:
        super().__init__(coordinator)
        self._resend_unknown, self._repeat_writes, self._skipped = resend_unknown, repeat_writes, skipped

    async def retry(self, x: Execution, program: Program, runs_again: Callable[[AnyEntry], bool]) -> None:
        """Check the unfinished steps of a failed execution."""
        if not self._repeat_writes:
            await self._check_forks(x, program)
        if not self._resend_unknown:
            await super().retry(x, program, runs_again)

    async def _check_forks(self, x: Execution, program: Program) -> None:
        coordinator, reader = self._coordinator, _ChildReader(self._coordinator)
        pending = [
            step
            for step, segment in _effects(program).items()
            if step != self._skipped
            and program.scope_of[segment] not in program.handler_of
            and _outer_phase(x, program, segment) not in _SETTLED
        ]
        forks = forks_of(coordinator.state, x.tenant, x.id) if pending else []
        for count, id in enumerate(forks):  # The list grows by the forks of each fork.
            names = [f"any write in fork {id}"]
            if count < CHILDREN_MAX:
                with suppress(NotFound, Forbidden):
                    fork, plan = await coordinator.executions.live_or_ended(id)
                    sent = _SentWrites(coordinator, fork, Program(plan))
                    places = [(step, ()) for step in pending if step in sent.steps]
                    names = await reader.names(sent, places, f" in fork {id}")
            if names:
                raise _refusal("the retry", names, None, "To avoid that, leave this execution as it is")
            forks += forks_of(coordinator.state, x.tenant, id)


async def check_rerun(coordinator: Coordinator, execution_id: str) -> None:
    """Raise `ConsentRequired` if running an execution's request again would repeat a write."""
    instead = "To continue a failed execution instead, use `thaiyyal-node executions retry`"
    try:
        x, plan = await coordinator.executions.live_or_ended(execution_id)
    except (NotFound, Forbidden):
        text = f"a new execution would repeat any writes of execution {execution_id}, which cannot be listed"
        raise ConsentRequired(text, field="repeat_writes") from None
    sent = _SentWrites(coordinator, x, Program(plan))
    if names := await _ChildReader(coordinator).names(sent, [(step, ()) for step in sent.steps]):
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
        names = await _ChildReader(coordinator).names_in_child(link.execution_id, format_place(step, path))
    if names:
        raise _refusal("the edited input", names, None, "To avoid that, leave the input as it is")


def _refusal(cause: str, names: Sequence[str], origin: Execution | None, instead: str) -> ConsentRequired:
    is_live = origin is not None and not origin.status
    return ConsentRequired(
        f"{cause} would repeat these writes under new idempotency keys, so they may take effect twice: "
        f"{join_names(names)}. {'The original execution has not ended, and may still send them. ' * is_live}{instead}",
        field="repeat_writes",
    )


def _effects(program: Program) -> dict[str, int]:
    """Return the segment of each step that writes or starts a child. Compensations are left out."""
    found: dict[str, int] = {}
    for segment in program.segments:
        handler = program.handler_of.get(segment.scope)
        if handler is not None and not program.bodies[handler].is_finally:
            continue
        if program.writes[segment.index]:
            found[program.last_steps[segment.index]] = segment.index
        elif program.plan.step_types[segment.steps[0]] == _CHILD:
            found[program.first_steps[segment.index]] = segment.index
    return found


def _outer_phase(x: Execution, program: Program, segment: int) -> int:
    """Return the phase of a segment, or of the outermost loop around it. A `finally` step counts as unresolved."""
    if program.scope_of[segment] in program.handler_of:
        return SegmentPhase.UNRESOLVED
    while body := program.scope_of[segment]:
        segment = program.loop_of[body]
    return x.phases[program.local[segment]] & PHASE_MASK


class _SentWrites:
    """The writes that one execution may have sent, and the children that it may have started."""

    def __init__(self, coordinator: Coordinator, x: Execution, program: Program) -> None:
        self.x = x = with_retry_state(coordinator.state, x, program)
        self.program, entries = program, x.retry_state or RetryState()
        self.in_doubt = {(write.step, write.path) for write in entries.in_doubt.values()}
        self.children = {(link.step, link.path): link.execution_id for link in entries.children.values()}
        self._possible = self.in_doubt | {(key.step, key.path) for key in entries.retained_keys.values()}
        self._refused: set[StepAtPath] = set()
        self._undone, self._effects = undone_steps(x), _effects(program)
        self._read_journal()
        self.steps = {step: at for step, at in self._effects.items() if self._may_have_run(step, at)}

    def _read_journal(self) -> None:
        x, program = self.x, self.program
        is_exact = x.has_retry_state and x.origin is None and x.migrated is None
        for entry in x.journal:
            if entry.kind == EntryKind.OPERATION:
                about = operation_of(entry)
                is_exact = is_exact and about["event"] not in ("step_skipped", "write_resolved")
                if about["event"] == "write_resolved" and about["took_effect"]:
                    self._possible.add((about["step"], entry.path))
            elif x.migrated is not None:  # Earlier entries have the segment numbers of another version.
                continue
            elif entry.kind == EntryKind.WAITING and (entry.text or "").startswith("child "):
                place = program.first_steps[entry.segment], entry.path
                self.children[place] = (entry.text or "").removeprefix("child ")
            elif entry.kind == EntryKind.FAILED and entry.segment >= 0 and program.writes[entry.segment]:
                self._refused.add((program.last_steps[entry.segment], entry.path))
            elif entry.kind in (EntryKind.REDRIVEN, EntryKind.SCHEDULED, EntryKind.DONE, EntryKind.RESOLVED):
                self._refused.discard((program.last_steps[entry.segment], entry.path))
        is_summarized = x.retry_state is not None and bool(x.retry_state.lost_loops)
        self._refused = (
            self._refused - self._possible if is_exact and x.status and not is_summarized else set()
        )

    def _may_have_run(self, step: str, segment: int) -> bool:
        x, phase = self.x, _outer_phase(self.x, self.program, segment)
        if (step, ()) in self._possible or (step, ()) in self.children:
            return True
        is_exact = x.status and x.has_retry_state and not self.program.scope_of[segment]
        if is_exact and (self.program.writes[segment] or x.migrated is None):
            return phase == SegmentPhase.DONE
        return phase != SegmentPhase.SKIPPED

    def among(self, places: Sequence[StepAtPath]) -> Iterator[StepAtPath]:
        """Yield the places whose write may have taken effect. A step of an earlier version is assumed to have."""
        for place in sorted(places, key=lambda place: place not in self.in_doubt):
            is_sent = place[0] in self.steps or place[0] not in self._effects
            if is_sent and place not in self._refused and place not in self._undone:
                yield place


class _ChildReader:
    """Names sent writes, for which it reads up to `CHILDREN_MAX` children. An unread child counts as a write."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator, self._reads_left = coordinator, CHILDREN_MAX

    async def names(self, sent: _SentWrites, places: Sequence[StepAtPath], suffix: str = "") -> list[str]:
        """Return the names of the sent writes at these places, and stop when there are more than a refusal shows."""
        names: list[str] = []
        for place in sent.among(places):
            name, segment = format_place(*place) + suffix, sent.steps.get(place[0])
            if segment is None or sent.program.writes[segment]:
                names.append(name + " (in doubt)" * (place in sent.in_doubt))
            else:
                names += await self.names_in_child(sent.children.get(place), name)
            if len(names) > NAMES_MAX:
                break
        return names

    async def names_in_child(self, id: str | None, step: str) -> list[str]:
        """Return the names of the writes that the child `id` of `step` may have sent."""
        if id is not None and self._reads_left:
            self._reads_left -= 1
            with suppress(NotFound, Forbidden):
                child, plan = await self._coordinator.executions.live_or_ended(id)
                if child.saga is None or not child.saga.restarted_as:
                    sent = _SentWrites(self._coordinator, child, Program(plan))
                    return await self.names(sent, [(each, ()) for each in sent.steps], f" in child {id}")
        return [f"any write in the child of {step}"]
