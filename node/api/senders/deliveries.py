"""Converts a webhook request from any sender to the event that a workflow receives.

    {"method": "POST", "headers": {"user-agent": …}, "query": {"shop": "7"}, "body": …}

`body` is parsed JSON, the fields and files of a form, text (such as XML), a file, or null. A JSON object or array is
also recognized if it is sent as text or without a type. Invalid JSON stays text, because senders can rarely be fixed. A
form whose only field is a JSON `payload`, as from GitHub and Slack, becomes that value.

Headers with credentials are removed, because workflow inputs are stored and displayed. Signatures are not credentials.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec import Struct

from node.api.senders.parsing import (
    FORM,
    is_urlencoded_form,
    parse_body_leniently,
    parse_multipart,
    parse_urlencoded,
)
from node.api.senders.signatures import SignatureScheme, standard_header_prefix
from node.language.steps.json_text import decode_whole
from node.language.v2.steps.http_response_bodies import media_type
from node.language.values import Value

delivery_id_chars_max: Final = 200

_MAY_BE_JSON: Final = frozenset({"", "text/plain", "text/json", FORM})
"""The content types that clients use by default, even for JSON. Amazon SNS always does."""
_CREDENTIALS: Final = re.compile("authorization|cookie|token|secret|password|api-?key")
_SHOPIFY_EVENT: Final = ("x-shopify-event-id", "x-shopify-topic")
"""All deliveries that one action of a merchant causes share the event's id, so it is only a fallback."""
_SHOPIFY_ID_HEADERS: Final = (("x-shopify-webhook-id",), _SHOPIFY_EVENT)
_TWILIO_ID_HEADERS: Final = (("i-twilio-idempotency-token",),)
_ID_HEADERS_BY_SCHEME: Final = {
    "shopify": _SHOPIFY_ID_HEADERS,
    "bitbucket": (("x-request-uuid",),),
    "twilio": _TWILIO_ID_HEADERS,
}
_DELIVERY_ID_HEADERS: Final = (
    *_SHOPIFY_ID_HEADERS,
    ("x-atlassian-webhook-identifier",),
    ("x-amz-sns-message-id",),
    *_TWILIO_ID_HEADERS,
)
"""The headers that stay the same when a sender retries.

`X-Request-Id` is not one of them. Proxies generate a new one for each attempt, and some clients reuse one for several
requests, of which only the first would then be processed.
"""


class ParsedDelivery(Struct, frozen=True):
    """A webhook delivery. `id` is the sender's id, which is stable across retries, or None."""

    id: str | None
    event: dict[str, Value]  # what a workflow sees as `schedule.event`
    has_idempotency_key: bool = False  # `id` is an `Idempotency-Key`, and not a provider's id for an event


def read_delivery(
    scheme: SignatureScheme | None, method: str, headers: Mapping[str, str], query: str, body: bytes
) -> ParsedDelivery:
    """Parse a webhook request, or raise `TooManyFormFields`.

    `scheme` is the webhook's `signed` setting. `headers` comes from `header_map`, and `query` is the raw query string
    without the `?`.
    """
    secret_header = "" if scheme is None or isinstance(scheme, str) else scheme["header"].lower()
    content = _parse_content(body, headers.get("content-type", ""))
    parameters = parse_urlencoded(query.encode("utf-8", "replace"))
    parameters.pop("access_token", None)  # a credential (RFC 6750)
    event = {
        "method": method,
        "headers": {
            name: value
            for name, value in headers.items()
            if name != secret_header and not _CREDENTIALS.search(name)
        },
        "query": parameters,
        "body": content,
    }
    id = _delivery_id(scheme, headers, content)
    if id is None and not isinstance(scheme, str) and (key := headers.get("idempotency-key")):
        return ParsedDelivery(_bounded_id(key), event, has_idempotency_key=True)
    return ParsedDelivery(id, event)


def id_in_0_23(id: str | None, headers: Mapping[str, str]) -> str | None:
    """Return the id that release 0.23.0 gives a delivery, which prefers Shopify's event to its webhook id."""
    events = _header_ids(headers, [_SHOPIFY_EVENT]) if id == headers.get("x-shopify-webhook-id", "") else []
    return _bounded_id(events[0]) if events else id


def _parse_content(body: bytes, content_type: str) -> Value:
    kind = media_type(content_type)
    if kind == "multipart/form-data" and (parts := parse_multipart(body)) is not None:
        return _unwrap_payload(parts)
    if is_urlencoded_form(body, content_type):
        return _unwrap_payload(parse_urlencoded(body, content_type))
    value = parse_body_leniently(body, "text/plain" if kind == FORM else content_type)
    return _parse_if_json(value) if kind in _MAY_BE_JSON else value


def _unwrap_payload(form: dict[str, Value]) -> Value:
    payload = _parse_if_json(form["payload"]) if form.keys() == {"payload"} else None
    return payload if isinstance(payload, (dict, list)) else form


def _parse_if_json(value: Value) -> Value:
    """Parse a string that holds a JSON object or array. Return any other value unchanged."""
    if type(value) is not str or value[:100].lstrip()[:1] not in ("{", "["):
        return value
    try:
        return decode_whole(value)
    except ValueError, RecursionError:
        return value


def _delivery_id(scheme: SignatureScheme | None, headers: Mapping[str, str], content: Value) -> str | None:
    """Return the id by which a delivery is deduplicated, if it has one.

    A named scheme uses only its provider's id, because someone who replays a request could add other headers.
    """
    body = content if isinstance(content, dict) else {}
    ids_by_scheme = {
        "github": headers.get("x-github-delivery"),
        "standard-webhooks": headers.get(f"{standard_header_prefix(headers)}-id"),
        "stripe": body.get("id") if "stripe-signature" in headers else None,
        "slack": body.get("event_id") if "x-slack-signature" in headers else None,
    }
    # slash commands have no id, but the signature identifies one command in one second
    if ids_by_scheme["slack"] is None:
        ids_by_scheme["slack"] = headers.get("x-slack-signature", "").lower()
    if isinstance(scheme, str):
        found = [ids_by_scheme.get(scheme), *_header_ids(headers, _ID_HEADERS_BY_SCHEME.get(scheme, ()))]
    else:
        event = body if "specversion" in body else {key: headers.get(f"ce-{key}") for key in ("source", "id")}
        is_event = isinstance(event.get("id"), str) and isinstance(event.get("source"), str)
        found = [*ids_by_scheme.values(), f"{event['source']} {event['id']}" if is_event else None]
        found += _header_ids(headers, _DELIVERY_ID_HEADERS)
    return next((_bounded_id(text) for text in found if text and isinstance(text, str)), None)


def _bounded_id(text: str) -> str:
    is_short = len(text) <= delivery_id_chars_max and text.isprintable()
    return text if is_short else hashlib.sha256(text.encode("utf-8", "replace")).hexdigest()


def _header_ids(headers: Mapping[str, str], groups: Iterable[Sequence[str]]) -> list[str]:
    """Return an id for each group of headers whose first header is present."""
    return [" ".join([headers.get(name, "") for name in names]) for names in groups if names[0] in headers]
