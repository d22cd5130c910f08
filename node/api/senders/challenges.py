"""Responds to the requests with which providers verify or test a webhook URL.

    Provider             Request                                                       Response
    Slack                POST {"type": "url_verification", "challenge": …}             the challenge
    Slack                POST form ssl_check=1&token=…                                 an empty 200
    GitHub               POST with X-GitHub-Event: ping                                204
    Meta, WebSub         GET ?hub.mode=subscribe&hub.challenge=…&hub.verify_token=…    the challenge
    Microsoft Graph      POST ?validationToken=…                                       the token
    CloudEvents (Azure)  OPTIONS with WebHook-Request-Origin                           any origin and rate

Responses are plain text that browsers do not sniff. A value that could be HTML is never echoed.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final

from node.api.responses.replies import Reply, header_lines
from node.api.senders import slack
from node.api.senders.parsing import parse_body_leniently, parse_urlencoded
from node.api.senders.signatures import SignatureInvalid, SignatureScheme, matches_secret, verify_signature
from node.language.values import Value

_CHALLENGE: Final = re.compile(r"[ !#-%(-;=?-~]{1,1000}")
"""Printable ASCII without `"`, `&`, `'`, `<`, `>`."""
_SLACK_BYTES_MAX: Final = 4096
_SSL_CHECK: Final = re.compile(rb"ssl_check=1&token=[\w-]{0,200}|token=[\w-]{0,200}&ssl_check=1")
_TEXT: Final = "text/plain; charset=utf-8"


def challenge_reply(
    scheme: SignatureScheme | None,
    secrets: Sequence[str],
    method: str,
    headers: Mapping[str, str],
    query: str,
    body: bytes,
    now: float,
    *,
    url: str = "",
) -> Reply | None:
    """Return the reply to a challenge, which starts no execution, or None for any other request.

    Call this before `verify_signature`, because most challenges are unsigned. Signed ones are verified here, so that a
    wrong secret is noticed during setup. `url` is passed on to `verify_signature`. Raises `SignatureInvalid` or
    `TooManyFormFields`.
    """
    if method == "OPTIONS" and "webhook-request-origin" in headers:
        allowed = {"Allow": "POST", "WebHook-Allowed-Origin": "*", "WebHook-Allowed-Rate": "*"}
        return Reply(b"", content_type=_TEXT, headers=header_lines(allowed))
    fields = parse_urlencoded(query.encode("utf-8", "replace"))
    if method == "GET" and "hub.challenge" in fields:
        if secrets and not matches_secret(secrets, str(fields.get("hub.verify_token", ""))):
            raise SignatureInvalid(
                "hub.verify_token does not match any of the webhook's secrets; add it as another secret of "
                "the webhook"
            )
        return _echo(fields["hub.challenge"])
    if method != "POST":
        return None
    if "validationToken" in fields:
        return _echo(fields["validationToken"])
    if _SSL_CHECK.fullmatch(body):
        return slack.acknowledgement()
    if headers.get("x-github-event") == "ping":
        reply: Reply | None = Reply(b"", status=204)
    else:
        reply = _slack_challenge_reply(body)
    if reply is not None and scheme is not None:
        verify_signature(scheme, secrets, headers, body, now, url=url)
    return reply


def _slack_challenge_reply(body: bytes) -> Reply | None:
    if len(body) > _SLACK_BYTES_MAX or b"url_verification" not in body:
        return None
    fields = parse_body_leniently(body, "application/json")
    is_challenge = isinstance(fields, dict) and fields.get("type") == "url_verification"
    return _echo(fields.get("challenge")) if is_challenge else None


def _echo(challenge: Value) -> Reply | None:
    if not isinstance(challenge, str) or not _CHALLENGE.fullmatch(challenge):
        return None
    return Reply(challenge.encode(), content_type=_TEXT)
