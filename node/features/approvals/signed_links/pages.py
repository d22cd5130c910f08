"""What browsers get: pages without a script. What a function here takes as a text it escapes; `body` is HTML."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from html import escape
from importlib.resources import files
from typing import Final

from node.api.responses.negotiation import parse_accept_header
from node.api.responses.replies import Reply
from node.api.server import Call

_PAGE: Final = (
    '<!doctype html>\n<html lang="en"><head><meta charset="utf-8">'
    '<meta name="viewport" content="width=device-width, initial-scale=1"><meta name="robots" content="noindex">'
    '<link rel="icon" href="data:,"><title>{title}</title><style>{style}</style></head>\n'
    '<body><main><h1 dir="auto">{title}</h1>\n{body}\n</main></body></html>\n'
)
# The address is a right: no other host hears of it, and no other page has this one in a frame to have it clicked.
_HEADERS: Final = (
    b"Content-Security-Policy: default-src 'none'; style-src 'unsafe-inline'; img-src 'self' data:; "
    b"form-action 'self'; base-uri 'none'; frame-ancestors 'none'\r\n"
    b"Referrer-Policy: same-origin\r\nX-Frame-Options: DENY\r\nVary: Accept\r\n"
)


def page(title: str, body: str, *, status: int = 200, headers: bytes = b"") -> Reply:
    """With a heading."""
    text = _PAGE.format(title=escape(title), style=_style(), body=body).encode("utf-8", "replace")
    return Reply(text, status=status, content_type="text/html; charset=utf-8", headers=_HEADERS + headers)


@cache
def _style() -> str:
    return (files(__package__) / "page.css").read_text("utf-8")


def message_page(title: str, *texts: str, status: int = 200, headers: bytes = b"") -> Reply:
    """A page that only says something."""
    return page(title, "".join(map(paragraph, texts)), status=status, headers=headers)


def paragraph(text: str) -> str:
    """With the lines that it has."""
    return f'<p class="prose" dir="auto">{escape(text)}</p>' if text else ""


def tag(name: str, attributes: Mapping[str, str | bool], body: str | None = None) -> str:
    """An element; one without a `body` has no end. An attribute that is False is left out."""
    rendered = "".join(
        f" {key}" if value is True else f' {key}="{escape(value)}"'
        for key, value in attributes.items()
        if value is not False
    )
    return f"<{name}{rendered}>" if body is None else f"<{name}{rendered}>{body}</{name}>"


def is_for_browser(call: Call) -> bool:
    """Others get JSON."""
    return any(name == "text/html" for name, _ in parse_accept_header(call.request.headers.get("Accept", "")))


# These two show nothing of the execution, and post to the address of their page, with its query.


def signal_page() -> Reply:
    """Of a signal."""
    form = '<form method="post"><div class="choices"><button class="primary">Continue</button></div></form>'
    return page("Continue", paragraph("Nothing has happened yet. Press the button to go on.") + form)


def decision_page() -> Reply:
    """Of the signal of a plain approval."""
    form = (
        '<form method="post"><div class="field"><label for="comment">Comment</label>'
        '<textarea id="comment" name="comment" rows="3" maxlength="2000"></textarea></div>\n'
        '<div class="choices"><button class="danger" name="approved" value="false">Reject</button>'
        '<button class="primary" name="approved" value="true">Approve</button></div></form>'
    )
    return page("Your decision", paragraph("Nothing is decided yet.") + form)
