"""The `respond` step, which builds the HTTP response for the caller of a webhook.

The step only returns `{status, headers, body}`. The node that received the delivery waits for that result and sends it.
A webhook shares its origin with the console, so a workflow may set no header that affects the whole origin.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from node.language.steps.base import RunState, Services, Step, StepFailed
from node.language.v2.expressions.operators import kind_name, scalar_text
from node.language.v2.shapes import has_template
from node.language.values import Value

RESPOND: Final = "respond"
STATUS_MIN, STATUS_MAX = 200, 599
response_header_chars_max: Final = 8192
"""The total length of all header names and values."""

_HEADER_NAME: Final = re.compile(r"[A-Za-z0-9_-]{1,100}")
_HEADER_VALUE: Final = re.compile(r"[ -~]*")
_RESERVED_HEADER: Final = re.compile(
    # These headers frame the message.
    "connection|keep-alive|proxy-.*|te|trailer|transfer-encoding|upgrade|content-(length|encoding)|date|x-request-id"
    # These headers protect the origin, or change the browser's state for it.
    "|content-security-policy.*|x-content-type-options|x-frame-options|access-control-.*|strict-transport-security"
    "|set-(cookie2?|login)|clear-site-data|service-worker.*|alt-svc|refresh|nel|report-to|reporting-endpoints"
    # These headers make a reverse proxy serve something else.
    "|x-accel-.*|x-(lighttpd-)?send-?file|x-reproxy-url"
)
_SCRIPT_TYPE: Final = re.compile("(java|ecma|j|live)script|wasm", re.IGNORECASE)


def is_respond_step(step: Step, language_version: int) -> bool:
    """Return whether this is the built-in `respond` step, not a custom step with the same name."""
    return step.type == RESPOND and language_version > 1 and not step.overrides_builtin


def is_script_type(content_type: str) -> bool:
    """Return whether a browser would run content of this type as a script."""
    return _SCRIPT_TYPE.search(content_type) is not None


def response_headers(headers: Mapping[str, Value]) -> dict[str, str]:
    """Return the headers as text, without those whose value is null. Raises `ValueError` if one cannot be sent."""
    texts: dict[str, str] = {}
    for name, value in headers.items():
        if not _HEADER_NAME.fullmatch(name):
            raise ValueError("a header name must have 1 to 100 letters, digits, hyphens or underscores")
        if _RESERVED_HEADER.fullmatch(name.lower().replace("_", "-")):
            raise ValueError(f"a workflow cannot set the header {name}; remove it")
        if value is None:
            continue
        text = scalar_text(value)
        if text is None:
            raise ValueError(f"{name} must be a string, number or boolean, not {kind_name(value)}")
        if not _HEADER_VALUE.fullmatch(text):
            raise ValueError(
                f"{name} contains a line break or another character that is not printable ASCII; "
                "encode the value, for example with encodeUrl()"
            )
        if name.lower() == "content-type" and is_script_type(text):
            raise ValueError(f"a webhook cannot serve scripts; choose another {name}")
        texts[name] = text
    if (size := sum(map(len, (*texts, *texts.values())))) > response_header_chars_max:
        raise ValueError(f"the headers have {size} characters (limit: {response_header_chars_max})")
    return texts


def check_respond_data(data: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """See `StepShape.check`."""
    if isinstance(headers := data.get("headers"), dict):
        try:
            response_headers(
                {name: None if has_template(value) else value for name, value in headers.items()}
            )
        except ValueError as error:
            yield "headers", str(error)


def run_respond(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Return the response as `{status, headers, body}`."""
    data = step.data or {}
    try:
        headers = response_headers(data.get("headers") or {})
    except ValueError as error:
        raise StepFailed(f"respond: headers: {error}", code="invalid_data", retryable=False) from None
    return {"status": float(data.get("status") or 200), "headers": headers, "body": data.get("body")}
