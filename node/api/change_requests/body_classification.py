"""Helpers with which a route finds the classified data in the body of a change request."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from msgspec import UNSET, Raw, UnsetType

from node.api.change_requests.capture import BodyClassification
from node.api.requests.bodies import encode_raw_inputs, reader_of
from node.api.requests.short_ids import execution_id_of
from node.api.responses.problems import ApiError
from node.api.router import BodyClassifier
from node.cluster.payloads.queries import GetValueClassification
from node.errors import RequestInvalid
from node.language.messages import WorkflowClassification
from node.values.classified_format import ROW_BYTES
from node.values.classified_inputs import classes_of_input, encrypt_classified_inputs
from node.values.data_subjects import SubjectInvalid
from node.values.references import fields_of, text_of_element

if TYPE_CHECKING:
    from node.api.call import Call


def decode_if_classifiable(call: Call, body: bytes) -> Any:
    """Decode a body as its route's struct, or return None if it cannot contain classified data.

    If the tenant uses classification, an invalid body raises `ApiError`, because it would otherwise be stored
    unencrypted.
    """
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
    """Classify the `inputs` field as a start would, and raise the same errors."""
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
    """Return the digests of the data subjects in these inputs. Raises `RequestInvalid`."""
    tenant_key = await call.node.opening.class_key(call.caller.tenant)
    try:
        return encrypt_classified_inputs(tenant_key, classification, bytes(ROW_BYTES), inputs)[1].subjects
    except SubjectInvalid as error:
        raise RequestInvalid(str(error), code="subject_invalid") from None


def execution_field_classifier(
    field: str, execution: Callable[[Call], Awaitable[str]] = execution_id_of
) -> BodyClassifier:
    """Return a classifier for a body field whose value enters an execution.

    The field is a signal's `payload`, the `text` of an approval message, or a replacement result. A fork's `inputs` are
    classified too.
    """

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
