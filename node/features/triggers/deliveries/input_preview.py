"""Computes the inputs that a stored or captured request gives, with the code that handles live deliveries."""

from __future__ import annotations

from math import inf
from typing import Any, Final

from node.features.triggers.definition import definition_of
from node.features.triggers.deliveries.queries import WebhookView
from node.features.triggers.input_mapping import DEFAULT_WEBHOOK_INPUTS, DeclaredInputs
from node.features.triggers.run_requests import map_inputs, schedule_variables
from node.language import codec
from node.language.values import Value

DEFAULT_WEBHOOK: Final = WebhookView(
    b'{"workflow":"draft","when":{"hook":true}}', codec.encode(DEFAULT_WEBHOOK_INPUTS), b"", inf, 0.0
)
"""A webhook with the default settings, for a workflow that has none yet."""


def delivery_inputs(
    name: str, webhook: WebhookView, time: float, request: Any, declared: DeclaredInputs | None
) -> Value:
    """Return the inputs for a request to the webhook `name`. Raises `RequestInvalid`, as a delivery would."""
    definition = definition_of(webhook.definition)
    if definition.webhook is not None and isinstance(scheme := definition.webhook.signed, dict):
        # A test URL does not know the header of a custom signature, which a webhook removes.
        hidden = scheme["header"].lower()
        request = request | {
            "headers": {key: value for key, value in request["headers"].items() if key != hidden}
        }
    variables = schedule_variables(name, definition, time, min(webhook.since, time))
    inputs = map_inputs(definition, webhook.inputs or b"", variables | {"event": request}, declared).inputs
    return codec.decode(inputs) if inputs is not None else {}
