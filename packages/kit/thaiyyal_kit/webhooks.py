"""The base class for connections that post JSON to a secret URL."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any
from urllib.parse import unquote, urlsplit

from thaiyyal import Connection, Secret
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.files import as_json
from thaiyyal_kit.tls import Tls
from thaiyyal_kit.web import Answer, Web


class _Webhook(Connection):
    """A webhook.

    Attributes:
        url: The webhook URL. Anyone who knows it can post.
        tls: Whether to verify the server's certificate for an https URL.
        ca: The certificate of a private CA, as PEM text.
        timeout_s: The timeout for each message, in seconds.
    """

    url: Secret
    tls: Tls = "verify"
    ca: str | None = None
    timeout_s: float = 30

    async def open(self) -> None:
        self.web = Web(self, self.url, tls=self.tls, ca=self.ca, timeout_s=self.timeout_s)

    async def close(self) -> None:
        await self.web.close()

    async def post(self, message: Mapping[str, Any]) -> Answer:
        """Post a message, and mask parts of the URL in the response.

        Error pages can echo parts of the secret URL, and the node masks only the complete URL.
        """
        headers = {"content-type": "application/json; charset=utf-8"}
        answer = await self.web.request(
            "POST", self.url, headers, as_json(message, "the message").encode(), 1 << 20
        )
        body, parts = answer.body, urlsplit(self.url)
        for part in re.findall(r"[^/?&=]{12,}", f"{parts.path}?{parts.query}"):
            body = body.replace(part.encode(), b"***").replace(unquote(part).encode(), b"***")
        return answer._replace(body=body)


Webhook = _Webhook


def shown(fact: Any) -> str:
    if isinstance(fact, str):
        return fact or "–"
    return "–" if fact is None else as_json(fact, "facts").strip('"')


def checked_links(links: Mapping[str, str] | None) -> Mapping[str, str]:
    for label, url in (links or {}).items():
        if not label or not re.fullmatch(r"https?://\S+", url):
            raise invalid(f"the link {label!r} needs a label, and a URL that starts with https:// or http://")
    return links or {}
