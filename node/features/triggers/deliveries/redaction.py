"""Replaces the signing secrets of a webhook in the requests and errors that viewers can read."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from node.language.values import Bytes, Value

REDACTED: Final = "***"


def redact_request(request: Any, secrets: Iterable[str]) -> Value:
    """Return a parsed request without the secrets, and without the `hub.verify_token` of Meta's challenge."""
    query = dict(request["query"])
    token = query.pop("hub.verify_token", None)  # Other parameters and headers may repeat it.
    texts = _longest_first([*secrets, token] if isinstance(token, str) else secrets)
    return {
        **request,
        "headers": {name: _redact(value, texts) for name, value in request["headers"].items()},
        "query": _redact(query, texts),
        "body": _redact(request["body"], texts),
    }


def redact_error(message: str, secrets: Iterable[str]) -> str:
    """Return an error message without the secrets. Only the part after the first colon can quote a request."""
    what, colon, details = message.partition(":")
    return f"{what}{colon}{_redact(details, _longest_first(secrets))}"


def _longest_first(secrets: Iterable[str]) -> list[str]:
    """Order the secrets so that one that contains another is replaced completely."""
    return sorted(filter(None, (each.strip() for each in secrets)), key=len, reverse=True)


def _redact(value: Any, secrets: list[str]) -> Any:
    if not secrets:
        return value
    if isinstance(value, dict):
        return {_redact(name, secrets): _redact(each, secrets) for name, each in value.items()}
    if isinstance(value, list):
        return [_redact(each, secrets) for each in value]
    for secret in secrets:
        if isinstance(value, str):
            value = value.replace(secret, REDACTED)
        elif isinstance(value, Bytes):
            data = value.data.replace(secret.encode("utf-8", "surrogatepass"), REDACTED.encode())
            value = Bytes(data, value.type, value.name)
    return value
