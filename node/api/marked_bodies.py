"""What is marked in the body of a call that has to wait for an agreement: `Route.marked` says it, by these."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from msgspec import UNSET, Raw, UnsetType

from node.api.bodies import encoded_inputs, reader_of
from node.api.problems import ApiError
from node.api.short_ids import execution_id_of
from node.cluster.payloads.questions import GetEntry
from node.errors import RequestInvalid
from node.values.marked import ROW_BYTES, Classes
from node.values.marking import classes_of_input, marked_inputs
from node.values.references import fields_of, text_of_element
from node.values.subjects import SubjectInvalid
from workflow.messages import Marks

if TYPE_CHECKING:
    from node.api.server import Call


class MarkedBody(NamedTuple):
    """`places`: classes by the path to a field, () for the whole. It is about `subjects`, which are digests, and about
    all whom the rows `sources` are about."""

    places: Mapping[tuple[str, ...], Classes] = {}
    subjects: bytes = b""
    sources: tuple[bytes, ...] = ()


FindsMarked = Callable[["Call", bytes], Awaitable[MarkedBody]]


def fields_if_marked(call: Call, body: bytes) -> Any:
    """The body as the struct of its route; None: nothing in it can be marked. Raises ApiError where the tenant marks
    anything: what cannot be read would be kept as it is."""
    opening, tenant = call.node.opening, call.caller.tenant
    if not body.strip() or call.route.body is None or not opening.may_have_marks(tenant, or_unheard=True):
        return None
    try:
        return reader_of(call.route.body).decode(body)
    except ApiError:
        if opening.may_have_marks(tenant):
            raise
        return None


async def of_inputs(call: Call, marks: Marks | None, given: Raw | UnsetType) -> MarkedBody:
    """The field `inputs`, as a start would mark it. Raises what that would."""
    inputs = None if marks is None or given is UNSET else encoded_inputs(bytes(given), "inputs")
    if marks is None or inputs is None:
        return MarkedBody()
    names = [name for name, _ in fields_of(inputs) or ()]
    return MarkedBody(
        {("inputs", text_of_element(name) or ""): classes_of_input(marks, name) for name in names},
        await subjects_of(call, marks, inputs),
    )


async def subjects_of(call: Call, marks: Marks, inputs: bytes | None) -> bytes:
    """Their digests. Raises RequestInvalid."""
    tenant_key = await call.node.opening.class_key(call.caller.tenant)
    try:
        return marked_inputs(tenant_key, marks, bytes(ROW_BYTES), inputs)[1].subjects
    except SubjectInvalid as error:
        raise RequestInvalid(str(error), code="subject_invalid") from None


def into_execution(field: str, execution: Callable[[Call], Awaitable[str]] = execution_id_of) -> FindsMarked:
    """For a field whose value enters an execution: by a signal (`payload`), as a word about a question (`text`), or in
    the place of a result. A fork has `inputs` beside it."""

    async def marked(call: Call, body: bytes) -> MarkedBody:
        if (fields := fields_if_marked(call, body)) is None:
            return MarkedBody()
        step = call.parameters["step"] if field == "text" else getattr(fields, "step", "")
        entry = await call.ask(GetEntry(await execution(call), step or "", call.parameters.get("name", "")))
        if entry is None:
            return MarkedBody()
        places, subjects, _ = await of_inputs(call, entry.marks, getattr(fields, "inputs", UNSET))
        if getattr(fields, field) not in (UNSET, None):
            places = {**places, (field,): entry.lock.classes}
        return MarkedBody(places, subjects, (entry.lock.row,))

    return marked
