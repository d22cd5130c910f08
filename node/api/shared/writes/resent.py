"""Refuses to send an in-doubt write again, unless it is repeatable or the caller has set `resend_unknown`.

The leader calls these checks just before it proposes the command. Their subject cannot change in between: the record
of a failed execution is locked, and a dead letter does not change while it exists.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from node.api.shared.writes.report import is_still_repeatable, report_writes
from node.coordinator.operations import WriteView
from node.coordinator.run.commands.operations import format_place
from node.coordinator.run.retries.in_doubt_writes import leaves_doubt
from node.coordinator.run.retries.legacy_retries import with_retry_state
from node.coordinator.run.retries.loop_progress import is_loop
from node.coordinator.run.retries.retry_tracking import AnyEntry, child_link
from node.coordinator.state.executions.deadletters import DeadLetter, letter_id
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import RetryState, place_key
from node.coordinator.state.executions.scopes import scope_at
from node.errors import ConsentRequired

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

NAMES_MAX: Final = 8
"""The number of writes that a refusal names."""
CHECKED_AT_ONCE: Final = 1000  # Dead letters that are checked before yielding to the event loop.


class InDoubtCheck:
    """Raises `ConsentRequired` if an operation would resend a write, of the execution itself or of a child."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator

    async def retry(self, x: Execution, program: Program, runs_again: Callable[[AnyEntry], bool]) -> None:
        """Check the selected steps of a failed execution."""
        if writes := (await report_writes(self._coordinator, x, program, only=runs_again)).resent:
            raise _refusal([_name(write, x.id) for write in writes], writes)

    async def redrive(self, dead_letters: Iterable[DeadLetter]) -> None:
        """Check the steps that wait as these dead letters."""
        names: list[str] = []
        writes: list[WriteView] = []
        for count, dead_letter in enumerate(dead_letters, start=1):
            for write in await _resent_by(self._coordinator, dead_letter):
                names.append(f"{_name(write, dead_letter.execution_id)} ({letter_id(dead_letter.number)})")
                writes.append(write)
            if len(names) > NAMES_MAX:
                break
            if count % CHECKED_AT_ONCE == 0:
                await asyncio.sleep(0)
        if writes:
            raise _refusal(names, writes)


async def _resent_by(coordinator: Coordinator, dead_letter: DeadLetter) -> list[WriteView]:
    state, segment, path = coordinator.state, dead_letter.segment, dead_letter.path
    if (
        dead_letter.number not in state.deadletters.letters
    ):  # It was handled while an earlier one was checked.
        return []
    x = state.executions[dead_letter.execution_id]
    program = state.definitions[x.plan].program
    if not program.has_effects[segment] or segment == program.function_segment:  # Its turn repeats no call.
        return []
    if program.writes[segment]:
        scope = scope_at(x, program, segment, path)
        assert scope is not None, "letters and waiting steps are one to one"
        if is_still_repeatable(x, program, segment, path, coordinator.clock.wall()) or not leaves_doubt(
            state.level, program, scope.attempts[segment], dead_letter.error
        ):
            return []
        resolve = f"thaiyyal-node dead-letters resolve {letter_id(dead_letter.number)} --value JSON"
        step = program.last_steps[segment]
        return [WriteView(execution_id=x.id, step=step, path=path, in_doubt=True, resolve=resolve)]
    if not is_loop(program, segment):  # A bulk redrive must not scan all children for each dead letter.
        x = with_retry_state(state, x, program)
        if (link := child_link(x, program, segment, path)) is None:
            return []
        x = replace(x, retry_state=RetryState(children={place_key(link.step, link.path): link}))
    return (await report_writes(coordinator, x, program, dead_letter)).resent


def _name(write: WriteView, execution_id: str) -> str:
    name = format_place(write.step, write.path)
    return name if write.execution_id == execution_id else f"{name} in child {write.execution_id}"


def join_names(names: Sequence[str]) -> str:
    """List the first few writes, and say so if there are more."""
    return ", ".join(names[:NAMES_MAX]) + " and others" * (len(names) > NAMES_MAX)


def _refusal(names: Sequence[str], writes: Sequence[WriteView]) -> ConsentRequired:
    subject = f"the write {names[0]} is" if len(names) == 1 else f"the writes {join_names(names)} are"
    first = next((write for write in writes if write.resolve), None)
    instead = (
        f"If {format_place(first.step, first.path)} took effect, supply its result instead: `{first.resolve}`"
        if first is not None
        else f"`thaiyyal-node why {writes[0].execution_id}` lists the idempotency keys. If a write took effect, "
        "supply a result with `thaiyyal-node executions resolve` instead"
    )
    return ConsentRequired(
        f"{subject} in doubt, and would be sent again with the same idempotency key. A service that ignores the key, "
        f"or has forgotten it, may apply a write twice, so check the service first. {instead}",
        field="resend_unknown",
    )
