"""Parses and validates the `when` object of a webhook. This module does no I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from node.api.auth.origins import normalize_origin
from node.api.senders.signatures import SignatureScheme, check_scheme
from node.features.triggers.recurrence.errors import WhenInvalid
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError

METHODS: Final = ("GET", "POST", "PUT", "PATCH", "DELETE")
ACCEPTED: Final = 202
SECRETS_MAX: Final = 5
ORIGINS_MAX: Final = 50
EXPRESSION_CHARS_MAX: Final = 1000

_FIELDS: Final = frozenset({
    "hook", "signed", "secret", "answer", "zone",
    "methods", "cors_origins", "deduplicate_by", "retry_failed", "status", "unsigned_get",
})  # fmt: skip
_REQUEST_NAMES: Final = frozenset({"request", "method", "headers", "query", "body"})


@dataclass(frozen=True, slots=True)
class WebhookSettings:
    """The settings of a webhook. `WebhookBody` describes them."""

    methods: tuple[str, ...] = ("POST",)
    cors_origins: tuple[str, ...] = ()
    signed: SignatureScheme | None = None
    secrets: list[str] = field(default_factory=list)
    unsigned_get: bool = False
    deduplicate_by: str | None = None
    retry_failed: bool = False
    status: int = ACCEPTED
    answer: bool = False

    def skips_signature(self, method: str) -> bool:
        """Return whether a signed webhook accepts a request with this method without a signature."""
        return self.unsigned_get and method == "GET"


def parse_webhook(when: Mapping[str, Any]) -> WebhookSettings:
    """Parse the `when` object of a webhook. Raises `WhenInvalid`."""
    for name in when:
        if name not in _FIELDS:
            raise WhenInvalid(f"when.{name}", "cannot be combined with `hook`")
    if when["hook"] is not True:
        raise WhenInvalid("when.hook", "must be true or omitted")
    flags = {name: when.get(name, False) for name in ("answer", "retry_failed", "unsigned_get")}
    for name, value in flags.items():
        if type(value) is not bool:
            raise WhenInvalid(f"when.{name}", "must be true or false")
    status, methods = when.get("status", ACCEPTED), when.get("methods", ["POST"])
    if type(status) is not int or not 200 <= status <= 299:
        raise WhenInvalid("when.status", "must be from 200 to 299; for another status, use a `respond` step")
    if type(methods) is not list or not methods or any(each not in METHODS for each in methods):
        raise WhenInvalid("when.methods", f"must be a list with at least one of {', '.join(METHODS)}")
    if flags["unsigned_get"] and not ("GET" in methods and "signed" in when):
        raise WhenInvalid("when.unsigned_get", "applies only to a signed webhook that allows the method GET")
    _check_signature(when)
    return WebhookSettings(
        tuple(each for each in METHODS if each in methods),
        _parse_origins(when.get("cors_origins", [])),
        when.get("signed"),
        secret_names(when),
        deduplicate_by=_checked_expression(when["deduplicate_by"]) if "deduplicate_by" in when else None,
        status=status,
        **flags,
    )


def _parse_origins(origins: Any) -> tuple[str, ...]:
    if (
        type(origins) is not list
        or len(origins) > ORIGINS_MAX
        or any(type(each) is not str for each in origins)
    ):
        raise WhenInvalid("when.cors_origins", f'must be a list of up to {ORIGINS_MAX} origins, or ["*"]')
    for origin in origins:
        try:
            is_valid = origin == "*" or (
                len(origin) <= 300 and origin.isascii() and "*" not in origin and normalize_origin(origin)
            )
        except ValueError:
            is_valid = False
        if not is_valid:
            text = f"{origin[:100]!r} is not an origin; give a scheme and a host, such as https://shop.example, or *"
            raise WhenInvalid("when.cors_origins", text)
    return tuple(each if each == "*" else normalize_origin(each) for each in origins)


def _checked_expression(text: Any) -> str:
    if type(text) is not str or not 0 < len(text) <= EXPRESSION_CHARS_MAX:
        problem = f"must be an expression of up to {EXPRESSION_CHARS_MAX} characters, such as body.id"
        raise WhenInvalid("when.deduplicate_by", problem)
    if text.lstrip().startswith("{{"):
        raise WhenInvalid(
            "when.deduplicate_by", "is an expression, so write it without {{ }}, such as body.id"
        )
    try:
        expression = compile_expression(text)
    except ExpressionError as error:
        raise WhenInvalid("when.deduplicate_by", str(error)) from None
    has_others = (
        expression.nodes or expression.secrets or {"now", "link"} & {c.name for c in expression.calls}
    )
    # A constant would make every delivery after the first a duplicate.
    if has_others or not expression.names or not expression.names <= _REQUEST_NAMES:
        problem = "must be computed only from body, headers, query or method, such as body.id"
        raise WhenInvalid("when.deduplicate_by", problem)
    return text


def _check_signature(when: Mapping[str, Any]) -> None:
    if "signed" not in when:
        if "secret" in when:
            raise WhenInvalid("when.secret", "requires a signature scheme, such as github")
        return
    try:
        check_scheme(when["signed"], None)
    except ValueError as error:
        raise WhenInvalid("when.signed", str(error)) from None
    names = secret_names(when)
    are_names = all(type(name) is str and name.isascii() and name.isidentifier() for name in names)
    if not are_names or not 1 <= len(names) <= SECRETS_MAX:
        raise WhenInvalid(
            "when.secret",
            f"must be the name of a secret, or a list of up to {SECRETS_MAX} names during a rotation",
        )


def with_default_secret(when: Mapping[str, Any], name: str) -> dict[str, Any]:
    """Add the default secret name to a signed webhook that has none: `hook_orders` for the webhook `orders`."""
    if "signed" not in when or "secret" in when:
        return dict(when)
    return {**when, "secret": re.sub("[^A-Za-z0-9_]", "_", f"hook_{name}")}


def secret_names(when: Mapping[str, Any]) -> list[Any]:
    """Return the names of the secrets that sign a webhook's deliveries."""
    given = when.get("secret", [])
    return given if isinstance(given, list) else [given]
