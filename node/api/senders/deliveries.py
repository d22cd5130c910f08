"""What a workflow gets of a request to a hook, whoever sends it.

    {"method": "POST", "headers": {"user-agent": …}, "query": {"shop": "7"}, "body": …}

Of the body: the value of JSON, also of an object or array that is sent as a text or without a type; the fields of a
form, with its files; a text, as of XML; a file; null. What is declared as JSON and is none stays a text, since a sender
can rarely be changed. A form that has nothing but `payload`, the JSON of GitHub and Slack, is that value.

Headers that carry credentials are left out: a workflow's inputs are kept and shown. Signatures are no credentials.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from typing import Final

from msgspec import Struct

from node.api.senders.parsing import begins_as_json, parse_body_leniently, parse_multipart, parse_urlencoded
from node.api.senders.signatures import SignatureScheme, standard_header_prefix
from node.language.steps.json_text import decode_whole
from node.language.v2.steps.http_response_bodies import media_type
from node.language.values import Value

delivery_id_chars_max: Final = 200

_FORM: Final = "application/x-www-form-urlencoded"
_MAY_BE_JSON: Final = frozenset({"", "text/plain", "text/json", _FORM})
"""What clients say of a body when nobody has told them, and Amazon SNS always."""
_CREDENTIALS: Final = re.compile("authorization|cookie|token|secret|password|api-?key")
_DELIVERY_ID_HEADERS: Final = (
    ("idempotency-key",),
    ("x-shopify-event-id", "x-shopify-topic"),  # an event may have several, and each of them is sent
    ("x-shopify-webhook-id",),
    ("x-atlassian-webhook-identifier",),
    ("x-amz-sns-message-id",),
    ("i-twilio-idempotency-token",),
)
"""Headers that stay the same when a sender tries again. X-Request-Id is none: proxies make a new one for each attempt,
and some clients have one for several requests, of which all but the first would be lost."""


class ParsedDelivery(Struct, frozen=True):
    """`id` is the sender's, and the same for one that is sent again; None: it tells none."""

    id: str | None
    event: dict[str, Value]  # what a workflow sees as `schedule.event`


def read_delivery(
    scheme: SignatureScheme | None, method: str, headers: Mapping[str, str], query: str, body: bytes
) -> ParsedDelivery:
    """`scheme`: what `signed` of the hook says; `headers`: see `header_map`; `query`: as it came, without `?`.

    Raises PostedTooMuch."""
    secret_header = "" if scheme is None or isinstance(scheme, str) else scheme["header"].lower()
    content = _parse_content(body, headers.get("content-type", ""))
    parameters = parse_urlencoded(query.encode("utf-8", "replace"))
    parameters.pop("access_token", None)  # of RFC 6750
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
    return ParsedDelivery(_delivery_id(scheme, headers, content), event)


def _parse_content(body: bytes, content_type: str) -> Value:
    kind = media_type(content_type)
    if kind == "multipart/form-data" and (parts := parse_multipart(body)) is not None:
        return _unwrap_payload(parts)
    if kind == _FORM and b"=" in body and not begins_as_json(body):  # `curl -d` calls JSON a form
        return _unwrap_payload(parse_urlencoded(body, content_type))
    value = parse_body_leniently(body, "text/plain" if kind == _FORM else content_type)
    return _parse_if_json(value) if kind in _MAY_BE_JSON else value


def _unwrap_payload(form: dict[str, Value]) -> Value:
    payload = _parse_if_json(form["payload"]) if form.keys() == {"payload"} else None
    return payload if isinstance(payload, (dict, list)) else form


def _parse_if_json(value: Value) -> Value:
    """The object or array that a text writes; any other value as it is."""
    if type(value) is not str or value[:100].lstrip()[:1] not in ("{", "["):
        return value
    try:
        return decode_whole(value)
    except (ValueError, RecursionError):
        return value


def _delivery_id(scheme: SignatureScheme | None, headers: Mapping[str, str], content: Value) -> str | None:
    """Of a signed request only what its sender sets: who repeats one could add any other header."""
    body = content if isinstance(content, dict) else {}
    ids_by_scheme = {
        "github": headers.get("x-github-delivery"),
        "standard-webhooks": headers.get(f"{standard_header_prefix(headers)}-id"),
        "stripe": body.get("id") if "stripe-signature" in headers else None,
        "slack": body.get("event_id") if "x-slack-signature" in headers else None,
    }
    if ids_by_scheme["slack"] is None:  # commands have none; one signature is one command, of one second
        ids_by_scheme["slack"] = headers.get("x-slack-signature", "").lower()
    if isinstance(scheme, str):
        found = [ids_by_scheme[scheme]]
    else:
        event = body if "specversion" in body else {key: headers.get(f"ce-{key}") for key in ("source", "id")}
        is_event = isinstance(event.get("id"), str) and isinstance(event.get("source"), str)
        found = [*ids_by_scheme.values(), f"{event['source']} {event['id']}" if is_event else None]
        found += [
            " ".join([headers.get(name, "") for name in names])
            for names in _DELIVERY_ID_HEADERS
            if names[0] in headers
        ]
    for text in found:
        if text and isinstance(text, str):
            is_short = len(text) <= delivery_id_chars_max and text.isprintable()
            return text if is_short else hashlib.sha256(text.encode("utf-8", "replace")).hexdigest()
    return None
