"""Lists the in-doubt writes of an execution and its children, and the writes that a retry would send."""

from __future__ import annotations

import shlex
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from node.coordinator.operations import ExecutionExplanation, ForkPreview, WriteView
from node.coordinator.run.calls.rewind import reopened_by_retry, why_not_rewound
from node.coordinator.run.retries.in_doubt_writes import REPEATABLE_S, in_doubt_write, key_suffix
from node.coordinator.run.retries.legacy_retries import with_retry_state
from node.coordinator.run.retries.loop_progress import is_loop
from node.coordinator.run.retries.retry_tracking import REPLACED, AnyEntry, belongs_to
from node.coordinator.run.retries.unfinished_steps import is_settled, runs_again
from node.coordinator.state.executions.deadletters import DeadLetter, letter_id
from node.coordinator.state.executions.execution import Attempt, Execution, Scope
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import ChildLink, RetryState, place_key
from node.coordinator.state.executions.scopes import is_compensated, scope_at
from node.coordinator.state.state import State
from node.errors import Forbidden, NotFound

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

WRITES_MAX: Final = 100
_NAMES_MAX: Final = 8
CHILDREN_MAX: Final = 100
"""The number of child executions that one report reads."""

StepAtPath = tuple[str, tuple[int, ...]]  # (step ID, loop path)


class WriteReport(NamedTuple):
    """The writes of an execution and its children. `is_partial` is True if a limit was reached."""

    writes: list[WriteView]
    is_partial: bool
    # the execution's own steps that have an in-doubt write, perhaps in a child
    steps_in_doubt: set[StepAtPath]
    resent: list[WriteView]
    """The in-doubt writes that are not repeatable, and that a retry would send. An unread child counts as one."""


class _Child(NamedTuple):
    parent_id: str
    link: ChildLink
    is_continued: bool  # a retry of the parent would continue it
    root_step: StepAtPath  # the step of the reported execution that leads to this child


def is_still_repeatable(
    x: Execution, program: Program, segment: int, path: tuple[int, ...], now: float
) -> bool:
    """Return whether an in-doubt write is repeatable, and so recent that its service still has the idempotency key."""
    place = place_key(program.last_steps[segment], path)
    write = x.retry_state.in_doubt.get(place) if x.retry_state is not None else None
    since = (write.since if write is not None else 0.0) or x.created_at  # Older records have no time.
    return program.segments[segment].repeatable and now - since < REPEATABLE_S


async def report_writes(
    coordinator: Coordinator,
    x: Execution,
    program: Program,
    dead_letter: DeadLetter | None = None,
    *,
    only: Callable[[AnyEntry], bool] | None = None,
) -> WriteReport:
    """Return the report of an execution, of the step that waits as `dead_letter`, or of the entries in `only`."""
    root = _ExecutionWrites(
        coordinator.state, x, program, is_retried=x.status == "failed", dead_letter=dead_letter, only=only
    )
    writes, children = root.writes(), deque(root.children())
    now = coordinator.clock.wall()
    steps_in_doubt, resent = root.steps_in_doubt(), root.resent(now)
    for _ in range(CHILDREN_MAX):
        if not children:
            break
        parent_id, link, is_continued, root_step = children.popleft()
        try:
            child, plan = await coordinator.executions.live_or_ended(link.execution_id)
        except NotFound, Forbidden:  # It has expired, or the caller may not read it.
            if link.may_be_in_doubt and link.execution_id not in coordinator.state.executions:
                writes.append(_unread_child(parent_id, link))
                resent += writes[-1:] if is_continued else ()
                steps_in_doubt.add(root_step)
            continue
        if child.saga is not None and child.saga.restarted_as:  # It has restarted after its parent had ended.
            link = replace(link, execution_id=child.saga.restarted_as)
            children.append(_Child(parent_id, link, is_continued, root_step))
        is_retried = is_continued and child.status in ("failed", "cancelled")
        found = _ExecutionWrites(coordinator.state, child, Program(plan), is_retried=is_retried)
        writes += found.writes()
        children += found.children(root_step)
        if is_retried:
            resent += found.resent(now)
        elif is_continued and child.ending and not child.status and found.may_end_in_doubt():
            resent.append(_unread_child(parent_id, link))  # It would be continued as soon as it has ended.
        if found.steps_in_doubt():
            steps_in_doubt.add(root_step)
    writes.sort(key=lambda write: not write.in_doubt)
    resent += [
        _unread_child(each.parent_id, each.link)
        for each in children
        if each.is_continued and each.link.may_be_in_doubt
    ]
    is_partial = len(writes) > WRITES_MAX or bool(children)
    return WriteReport(writes[:WRITES_MAX], is_partial, steps_in_doubt, resent[:WRITES_MAX])


def _unread_child(parent_id: str, link: ChildLink) -> WriteView:
    return WriteView(execution_id=parent_id, step=link.step, path=link.path, in_doubt=True)


def with_writes(why: ExecutionExplanation, report: WriteReport) -> ExecutionExplanation:
    """Add a report to an explanation. The text mentions in-doubt writes too, for clients that show nothing else."""
    in_doubt = [write for write in report.writes if write.in_doubt]
    text = why.text
    if in_doubt:
        first = in_doubt[0]
        name = first.step + "".join(f"[{index}]" for index in first.path)
        if first.execution_id != why.execution_id:
            name += f" of child execution {first.execution_id}"
        subject = f"write {name} is" if len(in_doubt) == 1 else f"write {name} and others are"
        text = f"{text.rstrip('.')}. The {subject} in doubt and may have taken effect."
    return replace(why, text=text, writes=report.writes, has_more_writes=report.is_partial)


def with_steps_in_doubt(forecast: ForkPreview, report: WriteReport) -> ForkPreview:
    """Flag the writes that a fork would repeat and that are in doubt in its origin."""
    writes = [
        replace(write, in_doubt=(write.step, write.path) in report.steps_in_doubt)
        for write in forecast.writes_again
    ]
    lines = (
        ["the fork has its own idempotency keys, so a service cannot detect a repeated write"]
        if writes
        else []
    )
    if names := [
        write.step + "".join(f"[{index}]" for index in write.path) for write in writes if write.in_doubt
    ]:
        more = f" and {len(names) - _NAMES_MAX} more" if len(names) > _NAMES_MAX else ""
        lines.append(
            f"in doubt in the original execution, and may have taken effect: {', '.join(names[:_NAMES_MAX])}{more}"
        )
    return replace(forecast, writes_again=writes, lines=[*forecast.lines, *lines])


def resolve_command(x: Execution, step: str, path: tuple[int, ...]) -> str:
    """Return the command that resolves an in-doubt write, without the option that states the finding."""
    iteration = f" --path {','.join(map(str, path))}" if path else ""
    return f"thaiyyal-node executions resolve {x.id} {shlex.quote(step)}{iteration}"


class _ExecutionWrites:
    """The writes and children of one execution. `is_retried` means that the whole execution would run again."""

    def __init__(
        self,
        state: State,
        x: Execution,
        program: Program,
        *,
        is_retried: bool,
        dead_letter: DeadLetter | None = None,
        only: Callable[[AnyEntry], bool] | None = None,
    ) -> None:
        self._x = x = with_retry_state(state, x, program)
        self._entries = x.retry_state or RetryState()
        self._program, self._is_retried = (
            program,
            is_retried and not self._entries.lost_loops and not is_compensated(x),
        )
        self._reopened: set[int] = set()  # The calls of a function that a retry starts again.
        if self._is_retried and x.calls is not None:
            self._is_retried = not why_not_rewound(x.calls, program)
            self._reopened.update(reopened_by_retry(x.calls, program) if self._is_retried else ())
        self._dead_letters = (
            [dead_letter] if dead_letter is not None else list(state.deadletters.of_execution(x.id))
        )
        self._is_selected = (
            belongs_to(program, dead_letter.segment, dead_letter.path) if dead_letter is not None else only
        )

    def writes(self) -> list[WriteView]:
        """Return the in-doubt writes and then the unsent ones, up to `WRITES_MAX` + 1 in total."""
        return list(islice(chain(self._in_doubt(), self._to_send()), WRITES_MAX + 1))

    def resent(self, now: float) -> list[WriteView]:
        """Return the in-doubt writes that would be sent again and are not repeatable, up to `WRITES_MAX`."""
        program = self._program
        segments = {program.last_steps[each.index]: each.index for each in program.segments}
        found = (
            write
            for write in self._in_doubt()
            if write.retry_key
            and not (
                write.step in segments
                and is_still_repeatable(self._x, program, segments[write.step], write.path, now)
            )
        )
        return list(islice(found, WRITES_MAX))

    def may_end_in_doubt(self) -> bool:
        """Return whether a live execution has a write that is in doubt, or that may be running."""
        return bool(self._entries.in_doubt or (self._x.active and any(self._program.writes)))

    def steps_in_doubt(self) -> set[StepAtPath]:
        """Return the steps whose own write is in doubt."""
        return {(write.step, write.path) for write in self._entries.in_doubt.values()}

    def children(self, root_step: StepAtPath | None = None) -> list[_Child]:
        """Return the children, those that may be in doubt first. A separate retry can put any other one in doubt."""
        links = (
            (key, link)
            for may_be_in_doubt in (True, False)
            for key, link in self._entries.children.items()
            if link.may_be_in_doubt == may_be_in_doubt
            and (self._is_selected is None or self._is_selected(link))
        )
        return [
            _Child(self._x.id, link, self._runs_again(key, link), root_step or (link.step, link.path))
            for key, link in islice(links, CHILDREN_MAX + 1)
        ]

    def _in_doubt(self) -> Iterator[WriteView]:
        for key, write in self._entries.in_doubt.items():
            if self._is_selected is None or self._is_selected(write):
                sent_as = f"{self._x.id}:{place_key(write.step, write.path)}{write.key_suffix}"
                yield WriteView(
                    execution_id=self._x.id,
                    step=write.step,
                    path=write.path,
                    in_doubt=True,
                    key=sent_as,
                    retry_key=sent_as if self._runs_again(key, write) else "",
                    resolve=self._resolve_command(key, write.step, write.path),
                )

    def _to_send(self) -> Iterator[WriteView]:
        x, program = self._x, self._program
        if self._is_retried and x.calls is not None:
            for number in sorted(self._reopened):
                step = x.calls.calls[number].step
                segment, place = program.call_segments[step], place_key(step, (number,))
                if program.writes[segment] and place not in self._entries.in_doubt:
                    retained = self._entries.retained_keys.get(place)
                    if self._has_result(place):
                        continue
                    suffix = retained.key_suffix if retained else f":g{x.generation + 1}"
                    yield self._sent_as(segment, (number,), place + suffix)
        elif self._is_retried:
            root = [segment for segment, body in enumerate(program.scope_of) if body == 0]
            retried = replace(x, generation=x.generation + 1)
            yield from self._unsent(retried, retried, root)
        for dead_letter in self._dead_letters:
            if (scope := scope_at(x, program, dead_letter.segment, dead_letter.path)) is not None:
                yield from self._unsent(x, scope, [dead_letter.segment])

    def _unsent(self, x: Execution, scope: Scope, segments: Iterable[int]) -> Iterator[WriteView]:
        """Yield the writes in these segments that have not succeeded and are not in doubt."""
        program = self._program
        for segment in segments:
            if not program.has_effects[segment] or is_settled(program, scope, segment):
                continue
            if program.writes[segment] and in_doubt_write(x, program, scope, segment) is None:
                dead = scope.attempts.get(segment)
                attempt = Attempt(segment, generation=dead.generation + 1 if dead is not None else 0)
                place = place_key(program.last_steps[segment], scope.path)
                if not self._has_result(place):
                    yield self._sent_as(segment, scope.path, place + key_suffix(x, program, scope, attempt))
            elif is_loop(program, segment):
                yield from self._unsent_in_loop(x, scope, segment)

    def _has_result(self, place: str) -> bool:
        """Return whether a write takes a late or a supplied result instead of running."""
        retained, finding = self._entries.retained_keys.get(place), self._entries.findings.get(place)
        return bool(retained and retained.late) or bool(finding and finding.value)

    def _unsent_in_loop(self, x: Execution, scope: Scope, loop: int) -> Iterator[WriteView]:
        program, saved = self._program, (scope.kept or {}).get(loop)
        if saved is not None and saved.outcome is not None and saved.digest:
            return
        for body in (saved.begun or {}).values() if saved is not None else ():
            yield from self._unsent(x, body, program.bodies[body.body].segments)
        if saved is not None and saved.digest and saved.results.count(b"") == len(saved.begun or ()):
            return
        suffix = f":g{x.generation}" if x.generation else ""
        suffix += f":e{self._entries.loop_edits}" if self._entries.loop_edits else ""
        for step in program.steps_in(program.segments[loop].body or 0):
            segment = program.segment_of(program.plan.step_ids.index(step))
            if program.writes[segment] and program.last_steps[segment] == step:
                indexes = ".".join([*map(str, scope.path), "*"])
                yield self._sent_as(segment, scope.path, f"{step}:{indexes}{suffix}")

    def _sent_as(self, segment: int, path: tuple[int, ...], key: str) -> WriteView:
        id, step = self._x.id, self._program.last_steps[segment]
        return WriteView(execution_id=id, step=step, path=path, in_doubt=False, retry_key=f"{id}:{key}")

    def _runs_again(self, key: str, entry: AnyEntry) -> bool:
        """Return whether the entry's step is still to run, or would run after a retry."""
        if key.startswith(REPLACED) or (self._x.status and not self._is_retried):
            return False
        return runs_again(self._x, self._program, entry.step, entry.path, self._reopened)

    def _resolve_command(self, key: str, step: str, path: tuple[int, ...]) -> str:
        for dead_letter in self._dead_letters:
            if place_key(self._program.last_steps[dead_letter.segment], dead_letter.path) == key:
                return f"thaiyyal-node dead-letters resolve {letter_id(dead_letter.number)} --value JSON"
        return f"{resolve_command(self._x, step, path)} --took-effect --value JSON"
