"""Validates a submitted schedule as far as the receiving node can, before it goes to the leader."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from node import clocks
from node.api.requests.bodies import encode_raw_json
from node.api.requests.workflow_names import check_labels_supported
from node.api.responses.problems import invalid_value
from node.api.senders.signatures import is_custom_hmac
from node.api.server import Call
from node.errors import Conflict
from node.feature_levels import LEVEL_0_23, PACKAGES_LEVEL
from node.features.triggers.definition import (
    INPUTS_BYTES_MAX,
    ScheduleBody,
    encode,
    with_default_secret,
    with_interval_start,
)
from node.features.triggers.deliveries.routes import check_secrets
from node.features.triggers.queries import read_definition
from node.features.triggers.run_requests import check_input_templates
from node.language.v2.expressions.scope import ExpressionError
from node.values.references import find_json_references


async def validate_schedule(call: Call, name: str, fields: ScheduleBody) -> tuple[bytes, bytes | None]:
    """Return the validated JSON without `inputs`, and the encoded inputs. Raises `ApiError` or `RequestInvalid`."""
    if isinstance(fields.version, str) or "@" in (fields.tell or ""):
        check_labels_supported(call)
    inputs = None
    if fields.inputs is not UNSET:
        inputs = encode_raw_json(bytes(fields.inputs), "inputs")
        if len(inputs) > INPUTS_BYTES_MAX:
            raise invalid_value("inputs", f"have {len(inputs)} bytes (limit: {INPUTS_BYTES_MAX})")
        if find_json_references(inputs):
            why = (
                "refer to a payload, which expires after a day; let a step of the workflow fetch large data "
                "instead"
            )
            raise invalid_value("inputs", why)
        try:
            check_input_templates(inputs)
        except ExpressionError as error:
            raise invalid_value("inputs", str(error)) from None
    fields = replace(fields, inputs=UNSET, when=with_default_secret(fields.when, name))
    text = encode(fields)
    if read_definition(with_interval_start(text, clocks.wall())).subscription is not None:
        check_message_triggers_supported(call)
    if is_custom_hmac(fields.when.get("signed")):
        call.check_level(LEVEL_0_23, "HMAC signatures in a custom header")
    await check_secrets(call, fields.when)
    return text, inputs


def check_message_triggers_supported(call: Call) -> None:
    """Raise `Conflict` if the cluster's feature level still allows a leader without message triggers."""
    if call.node.level() < PACKAGES_LEVEL:
        raise Conflict(
            f"message triggers require cluster feature level {PACKAGES_LEVEL}: upgrade all nodes first"
        )
