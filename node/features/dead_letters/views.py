"""Dead letters as an operator sees them, and how the leader makes that of its state."""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.leader.tasks import inputs_of
from node.coordinator.operations import WriteView
from node.coordinator.run.doubts import leaves_doubt
from node.coordinator.run.loop_progress import LOOP_HAS_WRITTEN, is_loop, would_repeat
from node.coordinator.run.retry_tracking import belongs_to, child_link
from node.coordinator.run.revival import loop_has_written
from node.coordinator.state.deadletters import DeadLetter, letter_id
from node.coordinator.state.effects import Ready
from node.coordinator.state.program import Program
from node.coordinator.state.state import Attempt, Execution, State, scope_at
from node.values.fields import BigValue
from workflow.messages import StepError

Action = Literal["redrive", "resolve", "purge"]
BulkAction = Literal["redrive", "purge"]
LetterKind = Literal["dead_letter", "pause"]

SHOWN_CHARS_MAX: Final = 1000  # of an error text in a list


class LetterFilter(Struct, array_like=True, frozen=True, kw_only=True):
    """Which letters; None: any. Times are cluster time. `up_to` is a number: later letters do not count."""

    queue: str | None = None
    workflow: str | None = None
    step: str | None = None
    code: str | None = None
    fingerprint: str | None = None
    tenant: str | None = None
    kind: str | None = None
    execution: str | None = None
    before: float | None = None  # dead since then or longer
    since: float | None = None
    up_to: int | None = None


class FailureView(Struct, frozen=True, array_like=True):
    """One of the last attempts."""

    at: float
    attempt: int
    code: str
    message: str


class InputsView(Struct, frozen=True, array_like=True):
    """What the step gets, by reference: results of these steps of its execution, and the item of its loop."""

    steps: list[str]
    has_item: bool
    bytes: int
    is_edited: bool = False


class LetterView(Struct, frozen=True, kw_only=True, array_like=True):
    """A step that waits after its last attempt. `no_edit` and `no_value` say why its input cannot be edited, why no
    value can stand in for its result; empty: it can."""

    id: str
    kind: LetterKind
    queue: str
    execution_id: str
    workflow_id: str
    workflow_version: int | None
    tenant: str
    step: str
    step_type: str
    path: tuple[int, ...]
    error: StepError
    errors: list[FailureView]
    attempts: int
    generation: int
    at: float
    expires: float | None
    fingerprint: str
    payload: InputsView
    no_edit: str = ""
    no_value: str = ""
    inputs: dict[str, BigValue] | None = None  # where asked for: by step
    item: BigValue | None = None
    in_doubt: bool = False  # a write of the step, of its loop or of its child may have taken effect
    writes: list[WriteView] | None = None  # only in the view of a single letter


class LetterPage(Struct, frozen=True, array_like=True):
    """Newest first; `cursor` continues after the last item, None at the end."""

    items: list[LetterView]
    cursor: str | None


class LetterGroup(Struct, frozen=True, kw_only=True, array_like=True):
    """Letters of one fingerprint; `sample` is the newest of them."""

    fingerprint: str
    count: int
    first_at: float
    last_at: float
    workflow_id: str
    step: str
    code: str
    message: str
    queues: list[str]
    sample: str


class LetterGroups(Struct, frozen=True, array_like=True):
    """The largest groups, and how many letters and groups there are in all."""

    groups: list[LetterGroup]
    letters: int
    groups_total: int


class LetterChanges(Struct, frozen=True, kw_only=True, array_like=True):
    """What was asked for many letters. `done` counts what is known to be done by this call: it may be less than
    `matched` where others were at work, or the leader changed in the middle."""

    matched: int
    done: int
    up_to: int  # the newest letter that was meant: repeat with it, and no later one is touched
    sample: list[LetterView]
    dry_run: bool


class SomeChanged(Struct, frozen=True, array_like=True):
    """`after` of the next piece, None when this was the last one."""

    done: int
    after: int | None


def matches(filter: LetterFilter, letter: DeadLetter) -> bool:
    """Whether the letter is one of them."""
    return (
        (filter.queue is None or letter.queue == filter.queue)
        and (filter.workflow is None or letter.workflow_id == filter.workflow)
        and (filter.step is None or letter.step == filter.step)
        and (filter.code is None or letter.error.code == filter.code)
        and (filter.fingerprint is None or letter.fingerprint == filter.fingerprint)
        and (filter.tenant is None or letter.tenant == filter.tenant)
        and (filter.kind is None or letter.kind == filter.kind)
        and (filter.execution is None or letter.execution_id == filter.execution)
        and (filter.before is None or letter.at <= filter.before)
        and (filter.since is None or letter.at >= filter.since)
        and (filter.up_to is None or letter.number <= filter.up_to)
    )


def seen(state: State, letter: DeadLetter) -> tuple[dict[int, bytes], bytes | None]:
    """What the step gets: results by step, and what it knows of its loop's round."""
    x = state.executions[letter.execution_id]
    program = state.definitions[x.plan].program
    scope = scope_at(x, program, letter.segment, letter.path)
    assert scope is not None, "letters and waiting steps are one to one"
    attempt = scope.attempts[letter.segment]
    return inputs_of(Ready(x, scope, attempt, attempt.number, program))


def view_of(state: State, letter: DeadLetter, *, in_list: bool = False) -> LetterView:
    x = state.executions[letter.execution_id]
    program = state.definitions[x.plan].program
    scope = scope_at(x, program, letter.segment, letter.path)
    assert scope is not None, "letters and waiting steps are one to one"
    attempt = scope.attempts[letter.segment]
    values, item = seen(state, letter)
    place = program.edit_place(letter.segment)
    # A list omits the second check, whose cost depends on the size of the execution.
    if would_repeat(x, program, scope, letter.segment) or (
        not in_list and loop_has_written(state, x, program, scope, letter.segment)
    ):
        place = LOOP_HAS_WRITTEN
    error = letter.error
    if in_list and len(error.message) > SHOWN_CHARS_MAX:
        error = replace(error, message=error.message[:SHOWN_CHARS_MAX])
    return LetterView(
        id=letter_id(letter.number),
        kind="pause" if letter.kind == "pause" else "dead_letter",
        queue=letter.queue,
        execution_id=letter.execution_id,
        workflow_id=letter.workflow_id,
        workflow_version=letter.workflow_version,
        tenant=letter.tenant,
        step=letter.step,
        step_type=letter.step_type,
        path=letter.path,
        error=error,
        errors=[FailureView(e.at, e.attempt, e.code, e.message) for e in letter.errors],
        attempts=letter.attempts,
        generation=letter.generation,
        at=letter.at,
        expires=letter.expires or None,
        fingerprint=letter.fingerprint,
        payload=InputsView(
            [program.plan.step_ids[step] for step in sorted(values)],
            item is not None,
            sum(map(len, values.values())) + len(item or b""),
            attempt.edited is not None or bool(attempt.stop and attempt.stop.inputs),
        ),
        no_edit=place if isinstance(place, str) else "",
        no_value=program.cannot_resolve(letter.segment, scope.outputs) or "",
        in_doubt=_is_in_doubt(state, x, program, attempt, letter),
    )


def _is_in_doubt(state: State, x: Execution, program: Program, attempt: Attempt, letter: DeadLetter) -> bool:
    if program.writes[letter.segment]:
        return leaves_doubt(state.level, program, attempt, letter.error)
    if x.retry_state is None:
        return False
    if not is_loop(program, letter.segment):
        link = child_link(x, program, letter.segment, letter.path)
        return link is not None and link.may_be_in_doubt
    is_inside = belongs_to(program, letter.segment, letter.path)
    children = [link for link in x.retry_state.children.values() if link.may_be_in_doubt]
    return any(map(is_inside, x.retry_state.in_doubt.values())) or any(map(is_inside, children))
