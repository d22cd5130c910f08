"""The filters and views of dead letters, which the leader builds from its state."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from node.api.responses.common_types import ErrorJson
from node.coordinator.leader.reads.cleanup_views import purge_effect
from node.coordinator.leader.workers.task_builder import inputs_of
from node.coordinator.operations import WriteView
from node.coordinator.run.retries.dead_letters import why_not_resolvable
from node.coordinator.run.retries.in_doubt_writes import leaves_doubt
from node.coordinator.run.retries.loop_progress import LOOP_HAS_WRITTEN, is_loop, would_repeat
from node.coordinator.run.retries.retry_tracking import belongs_to, child_link
from node.coordinator.run.retries.revival import loop_has_written
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.deadletters import DeadLetter, letter_id
from node.coordinator.state.executions.execution import Attempt, Execution
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scope_at
from node.coordinator.state.state import State
from node.schema.json_fields import (
    After,
    Convert,
    Count,
    Doc,
    JsonName,
    NullIfEmpty,
    OmitIfEmpty,
    OmitIfNone,
    Schema,
    Timestamp,
    schema_name,
)
from node.values.fields import BigValue

DeadLetterAction = Literal["redrive", "resolve", "purge"]
BulkAction = Literal["redrive", "purge"]
DeadLetterKind = Literal["dead_letter", "pause"]

SHOWN_CHARS_MAX: Final = 1000  # The longest error message in a list.


class DeadLetterFilter(Struct, array_like=True, frozen=True, kw_only=True):
    """Selects dead letters. A field that is None matches everything.

    Times are in cluster time. `up_to` is the highest dead letter number to include.
    """

    queue: str | None = None
    workflow: str | None = None
    step: str | None = None
    code: str | None = None
    fingerprint: str | None = None
    tenant: str | None = None
    kind: str | None = None
    execution: str | None = None
    before: float | None = None  # Created at or before this time.
    since: float | None = None
    up_to: int | None = None


class FailedAttemptView(Struct, frozen=True, array_like=True):
    """One of the step's most recent failed attempts."""

    at: Annotated[Timestamp, JsonName("time")]
    attempt: Count
    code: str
    message: str


class DeadLetterInputsView(Struct, frozen=True, array_like=True):
    """A summary of a step's inputs: the steps whose results it gets, and whether it has a loop item."""

    steps: list[str]
    has_item: Annotated[bool, JsonName("item")]
    bytes: Count
    is_edited: Annotated[bool, JsonName("edited")] = False


@schema_name("DeadLetter")
class DeadLetterView(Struct, frozen=True, kw_only=True, array_like=True):
    """A step that waits after its last attempt has failed.

    `no_edit` says why its input cannot be edited, and `no_value` why its result cannot be supplied. Each is empty if
    the action is possible.
    """

    id: Annotated[str, Schema(pattern="^dl-[0-9]+$")]
    kind: DeadLetterKind
    queue: str
    execution_id: str
    workflow_id: str
    workflow_version: int | None
    tenant: str
    step: str
    step_type: str
    path: tuple[Count, ...]
    error: ErrorJson
    errors: Annotated[list[FailedAttemptView], Doc("The most recent errors, oldest first.")]
    attempts: Annotated[Count, Doc("The number of attempts since the step started or was last redriven.")]
    generation: Annotated[Count, Doc("The number of redrives that changed the idempotency key.")]
    at: Annotated[Timestamp, JsonName("time"), Doc("When the dead letter was created.")]
    expires: Annotated[
        Timestamp | None,
        JsonName("expires_at"),
        Doc("When the dead letter is purged automatically. Null means never."),
    ]
    fingerprint: Annotated[str, Doc("An identifier that similar failures share.")]
    payload: DeadLetterInputsView
    no_edit: Annotated[
        NullIfEmpty[str],
        JsonName("input_fixed_because"),
        Doc("The reason why the input cannot be edited. Null if it can."),
    ] = ""
    no_value: Annotated[
        NullIfEmpty[str],
        JsonName("value_refused_because"),
        Doc("The reason why a result cannot be supplied. Null if it can."),
    ] = ""
    inputs: Annotated[
        OmitIfNone[dict[str, BigValue]],
        After("writes"),
        Doc("The step's inputs, keyed by source step. Included only with ?inputs=1."),
    ] = None
    item: Annotated[
        OmitIfNone[BigValue],
        After("inputs"),
        Doc("The current item and iteration, if the step is in a loop. Included only with ?inputs=1."),
    ] = None
    in_doubt: Annotated[
        bool, Doc("Whether a write of the step, its loop or its child may have taken effect.")
    ] = False
    writes: Annotated[
        OmitIfNone[list[WriteView]],
        Doc("The in-doubt writes, and those that a redrive would send. Lists omit this field."),
    ] = None
    if_purged: Annotated[
        OmitIfEmpty[str],
        Doc("The effect of a purge. Only steps of compensations and of `finally` have this field."),
    ] = ""


class DeadLetterGroup(Struct, frozen=True, kw_only=True, array_like=True):
    """The dead letters with one fingerprint. `sample` is the ID of the newest."""

    fingerprint: str
    count: Count
    first_at: Timestamp
    last_at: Timestamp
    workflow_id: str
    step: str
    code: str
    message: Annotated[str, Doc("The error message of the newest dead letter.")]
    queues: list[str]
    sample: Annotated[str, Doc("The ID of the newest dead letter.")]


class DeadLetterGroups(Struct, frozen=True, array_like=True):
    """The largest groups, with the total numbers of dead letters and groups."""

    groups: list[DeadLetterGroup]
    letters: Annotated[Count, JsonName("dead_letters")]
    groups_total: Count


@schema_name("DeadLetterChanges")
class DeadLetterBulkResult(Struct, frozen=True, kw_only=True, array_like=True):
    """The result of a bulk change.

    `done` counts the changes that this request is known to have made. It can be less than `matched` after concurrent
    changes or a change of leader.
    """

    matched: Count
    done: Annotated[
        Count,
        Doc(
            "The number of dead letters that this request handled. It is less than `matched` if other "
            "requests handled some."
        ),
    ]
    # The newest match. A retry with this number leaves later dead letters alone.
    up_to: Annotated[
        int,
        Convert(letter_id),
        Doc("Send this value when you retry the request, to exclude newer dead letters."),
    ]
    sample: list[DeadLetterView]
    dry_run: Annotated[bool, After("up_to")]


class DeadLetterChunkResult(Struct, frozen=True, array_like=True):
    """The result of one chunk. `after` is the cursor for the next chunk, or None if this was the last."""

    done: int
    after: int | None


def matches(filter: DeadLetterFilter, dead_letter: DeadLetter) -> bool:
    """Return whether the dead letter matches the filter."""
    return (
        (filter.queue is None or dead_letter.queue == filter.queue)
        and (filter.workflow is None or dead_letter.workflow_id == filter.workflow)
        and (filter.step is None or dead_letter.step == filter.step)
        and (filter.code is None or dead_letter.error.code == filter.code)
        and (filter.fingerprint is None or dead_letter.fingerprint == filter.fingerprint)
        and (filter.tenant is None or dead_letter.tenant == filter.tenant)
        and (filter.kind is None or dead_letter.kind == filter.kind)
        and (filter.execution is None or dead_letter.execution_id == filter.execution)
        and (filter.before is None or dead_letter.at <= filter.before)
        and (filter.since is None or dead_letter.at >= filter.since)
        and (filter.up_to is None or dead_letter.number <= filter.up_to)
    )


def dead_letter_inputs(state: State, dead_letter: DeadLetter) -> tuple[dict[int, bytes], bytes | None]:
    """Return the inputs of the failed step: upstream results by step index, and its loop item, if any."""
    x = state.executions[dead_letter.execution_id]
    program = state.definitions[x.plan].program
    scope = scope_at(x, program, dead_letter.segment, dead_letter.path)
    assert scope is not None, "letters and waiting steps are one to one"
    attempt = scope.attempts[dead_letter.segment]
    return inputs_of(ReadyAttempt(x, scope, attempt, attempt.number, program))


def dead_letter_view(state: State, dead_letter: DeadLetter, *, in_list: bool = False) -> DeadLetterView:
    x = state.executions[dead_letter.execution_id]
    program = state.definitions[x.plan].program
    scope = scope_at(x, program, dead_letter.segment, dead_letter.path)
    assert scope is not None, "letters and waiting steps are one to one"
    attempt = scope.attempts[dead_letter.segment]
    values, item = dead_letter_inputs(state, dead_letter)
    edit_target = program.editable_input_source(dead_letter.segment)
    # A list omits the second check, whose cost depends on the size of the execution.
    if would_repeat(x, program, scope, dead_letter.segment) or (
        not in_list and loop_has_written(state, x, program, scope, dead_letter.segment)
    ):
        edit_target = LOOP_HAS_WRITTEN
    error = dead_letter.error
    if in_list and len(error.message) > SHOWN_CHARS_MAX:
        error = replace(error, message=error.message[:SHOWN_CHARS_MAX])
    return DeadLetterView(
        id=letter_id(dead_letter.number),
        kind="pause" if dead_letter.kind == "pause" else "dead_letter",
        queue=dead_letter.queue,
        execution_id=dead_letter.execution_id,
        workflow_id=dead_letter.workflow_id,
        workflow_version=dead_letter.workflow_version,
        tenant=dead_letter.tenant,
        step=dead_letter.step,
        step_type=dead_letter.step_type,
        path=dead_letter.path,
        error=error,
        errors=[FailedAttemptView(e.at, e.attempt, e.code, e.message) for e in dead_letter.errors],
        attempts=dead_letter.attempts,
        generation=dead_letter.generation,
        at=dead_letter.at,
        expires=dead_letter.expires or None,
        fingerprint=dead_letter.fingerprint,
        payload=DeadLetterInputsView(
            [program.plan.step_ids[step] for step in sorted(values)],
            item is not None,
            sum(map(len, values.values())) + len(item or b""),
            attempt.edited is not None or bool(attempt.stop and attempt.stop.inputs),
        ),
        no_edit=edit_target if isinstance(edit_target, str) else "",
        no_value=why_not_resolvable(state.level, program, scope, dead_letter.segment),
        in_doubt=_is_in_doubt(state, x, program, attempt, dead_letter),
        if_purged=purge_effect(x, program, dead_letter.segment),
    )


def _is_in_doubt(
    state: State, x: Execution, program: Program, attempt: Attempt, dead_letter: DeadLetter
) -> bool:
    if program.writes[dead_letter.segment]:
        return leaves_doubt(state.level, program, attempt, dead_letter.error)
    if x.retry_state is None:
        return False
    if not is_loop(program, dead_letter.segment):
        link = child_link(x, program, dead_letter.segment, dead_letter.path)
        return link is not None and link.may_be_in_doubt
    is_inside = belongs_to(program, dead_letter.segment, dead_letter.path)
    children = [link for link in x.retry_state.children.values() if link.may_be_in_doubt]
    return any(map(is_inside, x.retry_state.in_doubt.values())) or any(map(is_inside, children))
