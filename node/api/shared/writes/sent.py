"""Finds the writes that an execution, its children and its relatives may have sent.

The relatives of an execution are its origin, its forks, and their origins and forks in turn. They all do the same work
under different idempotency keys.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from node.api.shared.writes.report import CHILDREN_MAX, StepAtPath
from node.api.shared.writes.resent import NAMES_MAX
from node.coordinator.run.commands.operations import format_place
from node.coordinator.run.lifecycle.idempotency_keys import forks_of
from node.coordinator.run.lifecycle.loop_summaries import PROGRESS
from node.coordinator.run.retries.findings import supplied_results, writes_without_effect
from node.coordinator.run.retries.legacy_retries import with_retry_state
from node.coordinator.run.retries.retry_tracking import REPLACED
from node.coordinator.run.sagas.inheritance import undone_steps
from node.coordinator.state.executions.call_history import EventKind
from node.coordinator.state.executions.execution import PHASE_MASK, Execution, SegmentPhase
from node.coordinator.state.executions.journal import EntryKind, operation_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import ChildLink, RetryState
from node.coordinator.state.executions.scopes import is_compensated
from node.errors import Forbidden, NotFound

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_CHILD: Final = "sub_workflow"
_SETTLED: Final = (SegmentPhase.DONE, SegmentPhase.SKIPPED)


def pending_steps(x: Execution, program: Program) -> dict[str, int]:
    """Return the segment of each step that may still write or start a child."""
    return {
        step: segment
        for step, segment in effects_of(program).items()
        if outer_phase(x, program, segment) not in _SETTLED
    }


def retried_steps(x: Execution, program: Program) -> list[str]:
    """Return the steps that may write or start a child when a failed execution runs again."""
    steps = effects_of(program) if is_compensated(x) else pending_steps(x, program)
    return [step for step, segment in steps.items() if program.scope_of[segment] not in program.handler_of]


def _completed_places(x: Execution, program: Program, since: float = 0.0) -> set[StepAtPath]:
    """Return the places that the journal shows as completed at or after `since`."""
    return {
        (step, entry.path)
        for entry in (x.journal if x.migrated is None else ())
        if entry.kind in (EntryKind.DONE, EntryKind.RESOLVED) and entry.steps is None and entry.at >= since
        for step in (program.first_steps[entry.segment], program.last_steps[entry.segment])
    }


def effects_of(program: Program) -> dict[str, int]:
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


def outer_phase(x: Execution, program: Program, segment: int) -> int:
    """Return the phase of a segment, or of the outermost loop around it. A `finally` step counts as unresolved."""
    if program.scope_of[segment] in program.handler_of:
        return SegmentPhase.UNRESOLVED
    while body := program.scope_of[segment]:
        segment = program.loop_of[body]
    return x.phases[program.local[segment]] & PHASE_MASK


class SentWrites:
    """The writes that one execution may have sent, and the children that it may have started."""

    def __init__(self, coordinator: Coordinator, x: Execution, program: Program) -> None:
        self.x = x = with_retry_state(coordinator.state, x, program)
        self.program, entries = program, x.retry_state or RetryState()
        self.in_doubt = {(write.step, write.path) for write in entries.in_doubt.values()}
        self.children = {(link.step, link.path): link.execution_id for link in entries.children.values()}
        self._possible = self.in_doubt | {(key.step, key.path) for key in entries.retained_keys.values()}
        self._refused: set[StepAtPath] = set()
        self._has_full_journal = (
            x.status in ("completed", "failed", "cancelled")
            and x.has_retry_state
            and x.migrated is None
            and len(x.journal) <= coordinator.state.limits.journal_max
        )
        self._without_effect = undone_steps(x) | writes_without_effect(x, program)
        self._effects = effects_of(program)
        self._read_journal()
        self.steps = {step: at for step, at in self._effects.items() if self._may_have_run(step, at)}

    def _read_journal(self) -> None:
        x, program = self.x, self.program
        is_exact = x.has_retry_state and x.origin is None and x.migrated is None
        for entry in x.journal:
            if entry.kind == EntryKind.OPERATION:
                about = operation_of(entry)
                is_exact = is_exact and about["event"] not in ("step_skipped", "write_resolved")
                if about["event"] in ("step_skipped", PROGRESS):
                    self._has_full_journal = False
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
        x, phase = self.x, outer_phase(self.x, self.program, segment)
        if (step, ()) in self._possible or (step, ()) in self.children:
            return True
        is_exact = x.status and x.has_retry_state and not self.program.scope_of[segment]
        if is_exact and (self.program.writes[segment] or x.migrated is None):
            return phase == SegmentPhase.DONE
        return phase != SegmentPhase.SKIPPED

    def own_places(self, steps: Collection[str] | None) -> list[StepAtPath]:
        """Return the places of these steps, or of all. In a loop, they exclude inherited and unreached iterations."""
        chosen = {step: at for step, at in self.steps.items() if steps is None or step in steps}
        in_loops = {
            step for step, at in chosen.items() if self.program.scope_of[at] and self._has_full_journal
        }
        places: list[StepAtPath] = [(step, ()) for step in chosen if step not in in_loops]
        if in_loops:
            reached = _completed_places(self.x, self.program, self.x.created_at)
            places += sorted(
                each for each in {*reached, *self._possible, *self.children} if each[0] in in_loops
            )
        return places

    def among(self, places: Sequence[StepAtPath]) -> Iterator[StepAtPath]:
        """Yield the places whose write may have taken effect. A step of an earlier version is assumed to have."""
        for place in sorted(places, key=lambda place: place not in self.in_doubt):
            is_sent = place[0] in self.steps or place[0] not in self._effects
            if is_sent and place not in self._refused and place not in self._without_effect:
                yield place


class WriteFinder:
    """Names sent writes, for which it reads up to `CHILDREN_MAX` executions. An unread one counts as a write.

    It ignores the writes of executions that ended before `since`.
    """

    def __init__(self, coordinator: Coordinator, *, since: float = 0.0) -> None:
        self._coordinator, self._reads_left, self._since = coordinator, CHILDREN_MAX, since

    async def _read(self, id: str) -> SentWrites | None:
        if self._reads_left:
            self._reads_left -= 1
            with suppress(NotFound, Forbidden):
                x, plan = await self._coordinator.executions.live_or_ended(id)
                return SentWrites(self._coordinator, x, Program(plan))
        return None

    async def names(self, sent: SentWrites, places: Sequence[StepAtPath], suffix: str = "") -> list[str]:
        """Return the names of the sent writes at these places, and stop when there are more than a refusal shows."""
        names: list[str] = []
        is_ignored = bool(sent.x.status) and sent.x.finished_at < self._since
        for place in sent.among(places):
            name, segment = format_place(*place) + suffix, sent.steps.get(place[0])
            if segment is None or sent.program.writes[segment]:
                names += [] if is_ignored else [name + " (in doubt)" * (place in sent.in_doubt)]
            elif not is_ignored or (place in sent.children and self._reads_left):
                names += await self.names_in_child(sent.children.get(place), name)
            if len(names) > NAMES_MAX:
                break
        return names

    async def names_in_child(self, id: str | None, step: str) -> list[str]:
        """Return the names of the writes that the child `id` of `step`, or a fork of it, may have sent."""
        sent = await self._read(id) if id is not None else None
        if sent is None or (sent.x.saga is not None and sent.x.saga.restarted_as):
            return [f"any write in the child of {step}"]
        names = await self.names(sent, [(each, ()) for each in sent.steps], f" in child {id}")
        return names or (await self._in_relatives(sent.x, None, lambda _: True))[0]

    async def names_in_relatives(
        self, x: Execution, program: Program, steps: Collection[str], *, checked: str = ""
    ) -> list[str]:
        """Return the writes that `x` would repeat at these steps, except those of the relative `checked`.

        The relatives of its parents count too.
        """
        if not steps:
            return []
        names, root = await self._in_relatives(x, steps, _is_open_in(x, program), checked)
        while not names and root.parent is not None and (parent := await self._read(root.parent.id)):
            place = next((place for place, id in parent.children.items() if id == root.id), None)
            if place is None:
                break
            names, root = await self._in_relatives(parent.x, [place[0]], {place, (place[0], ())}.__contains__)
        return names

    async def names_in_forks_of_children(
        self, x: Execution, is_continued: Callable[[ChildLink], bool]
    ) -> list[str]:
        """Return the writes that the selected children would repeat, because a fork of one of them has sent them."""
        links = x.retry_state.children.items() if x.retry_state is not None else ()
        ids = [
            link.execution_id for key, link in links if not key.startswith(REPLACED) and is_continued(link)
        ]
        return await self.names_in_forks_of(x.tenant, ids)

    async def names_in_forks_of(self, tenant: str, children: Iterable[str]) -> list[str]:
        """Return the writes that continuing these children, and their children, would repeat."""
        state = self._coordinator.state
        for id in sorted(children, key=lambda id: not forks_of(state, tenant, id)):
            if (child := await self._read(id)) is None:
                if forks_of(state, tenant, id):
                    return [f"any write in a fork of child {id}"]
            elif child.x.saga is not None and child.x.saga.restarted_as:
                if names := await self.names_in_forks_of(tenant, [child.x.saga.restarted_as]):
                    return names
            elif child.x.status in ("failed", "cancelled") and (
                steps := retried_steps(child.x, child.program)
            ):
                names, _ = await self._in_relatives(child.x, steps, _is_open_in(child.x, child.program))
                if names := names or await self.names_in_forks_of_children(child.x, is_link_of(steps)):
                    return names
        return []

    async def _in_relatives(
        self,
        x: Execution,
        steps: Collection[str] | None,
        is_open: Callable[[StepAtPath], bool],
        checked: str = "",
    ) -> tuple[list[str], Execution]:
        """Return the writes of the first relative that has any, and the earliest origin that was read.

        With `steps` set to None, every step counts.
        """
        state, root, seen = self._coordinator.state, x, {x.id}
        ids = [x.origin, *forks_of(state, x.tenant, x.id)]
        for id in ids:  # The list grows by the origin and the forks of each relative.
            if not id or id in seen:
                continue
            seen.add(id)
            suffix = f" in {'execution' if id == root.origin else 'fork'} {id}"
            if (sent := await self._read(id)) is None:
                return [f"any write{suffix}"], root
            root = sent.x if id == root.origin else root
            places = [place for place in sent.own_places(steps) if id != checked and is_open(place)]
            if names := await self.names(sent, places, suffix):
                return names, root
            ids += [sent.x.origin, *forks_of(state, x.tenant, id)]
        return [], root


def is_link_of(steps: Collection[str]) -> Callable[[ChildLink], bool]:
    """Return a test for the children of these steps."""
    return lambda link: link.step in steps


def _is_open_in(x: Execution, program: Program) -> Callable[[StepAtPath], bool]:
    """Return a test that excludes supplied results, and iterations and calls that `x` has completed or inherited."""
    if is_compensated(x):
        return lambda _: True
    completed = _completed_places(x, program)
    if x.calls is not None:  # The journal omits inherited calls. A retry starts the failed calls again.
        ended = [each.call for each in x.calls.events if each.kind == EventKind.RESULT or not x.status]
        completed.update((x.calls.calls[number].step, (number,)) for number in ended if number >= 0)
    supplied = supplied_results(x)
    return lambda place: place not in supplied and (not place[1] or place not in completed)
