"""Authenticates the requests to a webhook, by the token in its URL and by the sender's signature."""

from __future__ import annotations

import contextlib
import hmac
from functools import partial
from typing import Any, Final, NamedTuple

from node.api.call import Call
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.replies import Reply
from node.api.senders.challenges import challenge_reply
from node.api.senders.parsing import TooManyFormFields
from node.api.senders.signatures import SignatureInvalid, check_scheme, verify_signature
from node.errors import (
    NotFound,
)
from node.features.triggers.deliveries.queries import (
    GetWebhook,
    WebhookView,
)
from node.features.triggers.webhooks.settings import WebhookSettings, secret_names
from node.language import codec

WRONG_PER_S_MAX: Final = 5.0
"""The rate limit for invalid webhook URLs per client address, like that for failed logins."""

_TEXT: Final = "text/plain; charset=utf-8"


class WebhookRequest(NamedTuple):
    """An HTTP request to a webhook URL. `body` is decompressed, and `wire_body` is the body as it was sent."""

    method: str
    headers: dict[str, str]
    query: str
    url: str
    body: bytes = b""
    wire_body: bytes = b""


async def authenticate_webhook(call: Call, tenant: str, name: str) -> WebhookView:
    """Return the webhook if the URL's token is correct. Raises the error of `wrong_url` otherwise."""
    with contextlib.suppress(NotFound):
        webhook = await call.call_leader(GetWebhook(tenant, name))
        key = call.parameters["key"].encode("utf-8", "replace")
        if hmac.compare_digest(codec.decode(webhook.key).encode(), key):
            return webhook
    raise wrong_url(call, "Copy the URL again from `thaiyyal-node webhooks show NAME`.")


def wrong_url(call: Call, what_to_do: str) -> ApiError:
    """Return the same 404 error whichever part of a URL is wrong. Raises `Overloaded` after too many wrong URLs."""
    rate_key = f"requests to unknown webhook URLs from {call.caller.address}"
    call.server.rate_limiter.take(rate_key, WRONG_PER_S_MAX, limit="wrong_per_s_max")
    return ApiError("not_found", "there is no webhook at this URL", what_to_do=what_to_do)


async def verify_request(
    call: Call, tenant: str, settings: WebhookSettings, incoming: WebhookRequest, now: float
) -> Reply | None:
    """Return None for an authentic delivery, or the response to a verification request. Raises `ApiError`."""
    try:
        try:
            return _verify(settings, await _signing_secrets(call, tenant, settings.secrets), incoming, now)
        except SignatureInvalid:  # A node without a replica may have an outdated secret.
            await call.node.vault.catch_up(tenant)
            return _verify(settings, await _signing_secrets(call, tenant, settings.secrets), incoming, now)
    except TooManyFormFields as error:
        raise invalid_value("the body" if incoming.body else "the query", str(error)) from None
    except SignatureInvalid as error:
        raise ApiError("signature_invalid", str(error)) from None


def _verify(
    settings: WebhookSettings, secrets: list[str], incoming: WebhookRequest, now: float
) -> Reply | None:
    """Do `verify_request` with the given secrets. Raises `TooManyFormFields`, `SignatureInvalid` or `ApiError`."""
    method, headers, query, url, body, wire_body = incoming
    if (
        reply := challenge_reply(settings.signed, secrets, method, headers, query, body, now, url=url)
    ) is not None:
        return reply
    if method not in settings.methods:
        allowed = ", ".join(settings.methods)
        if method == "HEAD" or (method == "GET" and not query):  # A person or a sender tests the URL.
            return Reply(f"This webhook URL is valid. It accepts {allowed}.\n".encode(), content_type=_TEXT)
        raise ApiError("method_not_allowed", f"send the request with {allowed}", headers={"Allow": allowed})
    if settings.signed is None or settings.skips_signature(method):
        return None
    verify = partial(verify_signature, settings.signed, secrets, headers, now=now, method=method, url=url)
    if wire_body != body:  # Some senders sign the compressed bytes, and others sign the content.
        with contextlib.suppress(SignatureInvalid):
            return verify(wire_body)
    return verify(body)


async def _signing_secrets(call: Call, tenant: str, names: list[str]) -> list[str]:
    """Return the secrets that deliveries may be signed with. Raises a 503 error if none is available."""
    vault = call.node.vault
    if not names:
        return []
    found = vault.secrets(tenant, names)
    if len(found) < len(names):
        await vault.catch_up(tenant)
        found = vault.secrets(tenant, names)
    if not found:
        text = (
            f"the secret {names[0]!r} no longer exists; create it with: thaiyyal-node secrets set {names[0]}"
        )
        raise ApiError("unavailable", text)
    return [found[name] for name in names if name in found]


async def check_secrets(call: Call, when: dict[str, Any]) -> None:
    """Check that a signed webhook's secrets exist and fit its signature scheme, before it is saved.

    Raises `ApiError` or `Unavailable`.
    """
    tenant, names, vault = call.caller.tenant, secret_names(when), call.node.vault
    if not names:
        return
    await vault.catch_up(tenant)
    found = vault.secrets(tenant, names)
    for name in names:
        if name in vault.links(tenant):
            text = (
                f"the secret {name!r} is linked to an external store, so only steps can read it; store its "
                f"value with: thaiyyal-node secrets set {name}"
            )
            raise invalid_value("when.secret", text)
        if name not in found:
            text = f"there is no secret {name!r}; create it first: thaiyyal-node secrets set {name}"
            raise invalid_value("when.secret", text)
    try:
        check_scheme(when["signed"], list(found.values()))
    except ValueError as error:
        raise invalid_value("when.secret", str(error)) from None
