"""Validates a submitted schedule as far as the receiving node can, before it goes to the leader."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from node.api.call import Call
from node.api.requests.bodies import encode_json_value, read_json_object
from node.api.responses.problems import invalid_value
from node.api.shared.rounded_decimals import refuse_rounded_decimals
from node.coordinator.feature_requirements import FUNCTION_LEVELS
from node.features.triggers.definition import INPUTS_BYTES_MAX, ScheduleBody, encode, with_interval_start
from node.features.triggers.deliveries.verification import check_secrets
from node.features.triggers.queries import read_definition
from node.features.triggers.run_requests import check_input_templates
from node.features.triggers.webhooks.settings import with_default_secret
from node.language.v2.expressions.grammar import CompiledExpression, compile_expression
from node.language.v2.expressions.scope import ExpressionError
from node.schema.feature_levels import LEVEL_0_24
from node.system import clocks
from node.values.references import find_json_references


async def validate_schedule(call: Call, name: str, fields: ScheduleBody) -> tuple[bytes, bytes | None]:
    """Return the validated JSON without `inputs`, and the encoded inputs. Raises `ApiError` or `RequestInvalid`."""
    inputs, expressions = None, list[CompiledExpression]()
    if fields.inputs is not UNSET and bytes(fields.inputs) != b"null":
        inputs = encode_json_value(read_json_object(bytes(fields.inputs), "inputs"), "inputs")
        if len(inputs) > INPUTS_BYTES_MAX:
            raise invalid_value("inputs", f"have {len(inputs)} bytes (limit: {INPUTS_BYTES_MAX})")
        if find_json_references(inputs):
            why = (
                "refer to a payload, which expires after a day; let a step of the workflow fetch large data "
                "instead"
            )
            raise invalid_value("inputs", why)
        try:
            expressions += check_input_templates(inputs, is_webhook="hook" in fields.when)
        except ExpressionError as error:
            raise invalid_value("inputs", str(error)) from None
        await refuse_rounded_decimals(
            call, fields.inputs, inputs, workflow_id=fields.workflow, version=fields.version
        )
    fields = replace(fields, inputs=UNSET, when=with_default_secret(fields.when, name))
    text = encode(fields)
    read_definition(with_interval_start(text, clocks.wall()))  # Raises if the definition is invalid.
    if fields.concurrency.key is not None:
        expressions.append(compile_expression(fields.concurrency.key))
    for name in sorted(FUNCTION_LEVELS.keys() & {each.name for one in expressions for each in one.calls}):
        call.check_level(FUNCTION_LEVELS[name], f"calls of {name}()")
    if any("schedule.previous" in each.text for each in expressions):
        call.check_level(LEVEL_0_24, "schedules that read `schedule.previous`")
    await check_secrets(call, fields.when)
    return text, inputs
