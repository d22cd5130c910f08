"""What is marked in the body of a call that has to wait for an agreement: `Route.marked` says it, by these."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from msgspec import UNSET, Raw, UnsetType

from node.api.requests.bodies import encode_raw_inputs, reader_of
from node.api.requests.short_ids import execution_id_of
from node.api.responses.problems import ApiError
from node.cluster.payloads.queries import GetValueClassification
from node.errors import RequestInvalid
from node.language.messages import WorkflowClassification
from node.values.classified_format import ROW_BYTES, DataClasses
from node.values.classified_inputs import classes_of_input, encrypt_classified_inputs
from node.values.data_subjects import SubjectInvalid
from node.values.references import fields_of, text_of_element

if TYPE_CHECKING:
    from node.api.server import Call


class BodyClassification(NamedTuple):
    """`places`: classes by the path to a field, () for the whole. It is about `subjects`, which are digests, and about
    all whom the rows `sources` are about."""

    places: Mapping[tuple[str, ...], DataClasses] = {}
    subjects: bytes = b""
    sources: tuple[bytes, ...] = ()


BodyClassifier = Callable[["Call", bytes], Awaitable[BodyClassification]]


def decode_if_classifiable(call: Call, body: bytes) -> Any:
    """The body as the struct of its route; None: nothing in it can be marked. Raises ApiError where the tenant marks
    anything: what cannot be read would be kept as it is."""
    encryption, tenant = call.node.opening, call.caller.tenant
    if not body.strip() or call.route.body is None or not encryption.may_have_marks(tenant, or_unheard=True):
        return None
    try:
        return reader_of(call.route.body).decode(body)
    except ApiError:
        if encryption.may_have_marks(tenant):
            raise
        return None


async def classify_body_inputs(
    call: Call, classification: WorkflowClassification | None, given: Raw | UnsetType
) -> BodyClassification:
    """The field `inputs`, as a start would mark it. Raises what that would."""
    inputs = None if classification is None or given is UNSET else encode_raw_inputs(bytes(given), "inputs")
    if classification is None or inputs is None:
        return BodyClassification()
    names = [name for name, _ in fields_of(inputs) or ()]
    return BodyClassification(
        {("inputs", text_of_element(name) or ""): classes_of_input(classification, name) for name in names},
        await input_subject_digests(call, classification, inputs),
    )


async def input_subject_digests(
    call: Call, classification: WorkflowClassification, inputs: bytes | None
) -> bytes:
    """Their digests. Raises RequestInvalid."""
    tenant_key = await call.node.opening.class_key(call.caller.tenant)
    try:
        return encrypt_classified_inputs(tenant_key, classification, bytes(ROW_BYTES), inputs)[1].subjects
    except SubjectInvalid as error:
        raise RequestInvalid(str(error), code="subject_invalid") from None


def execution_field_classifier(
    field: str, execution: Callable[[Call], Awaitable[str]] = execution_id_of
) -> BodyClassifier:
    """For a field whose value enters an execution: by a signal (`payload`), as a word about a question (`text`), or in
    the place of a result. A fork has `inputs` beside it."""

    async def classify(call: Call, body: bytes) -> BodyClassification:
        if (fields := decode_if_classifiable(call, body)) is None:
            return BodyClassification()
        step = call.parameters["step"] if field == "text" else getattr(fields, "step", "")
        entry = await call.call_leader(
            GetValueClassification(await execution(call), step or "", call.parameters.get("name", ""))
        )
        if entry is None:
            return BodyClassification()
        places, subjects, _ = await classify_body_inputs(
            call, entry.classification, getattr(fields, "inputs", UNSET)
        )
        if getattr(fields, field) not in (UNSET, None):
            places = {**places, (field,): entry.lock.classes}
        return BodyClassification(places, subjects, (entry.lock.row,))

    return classify
