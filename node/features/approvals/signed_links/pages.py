"""HTML pages for signed links, without scripts. Text arguments are escaped, and `body` arguments are HTML."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from html import escape
from importlib.resources import files
from typing import Final

from node.api.call import Call
from node.api.responses.negotiation import parse_accept_header
from node.api.responses.replies import Reply

_PAGE: Final = (
    '<!doctype html>\n<html lang="en"><head><meta charset="utf-8">'
    '<meta name="viewport" content="width=device-width, initial-scale=1"><meta name="robots" content="noindex">'
    '<link rel="icon" href="data:,"><title>{title}</title><style>{style}</style></head>\n'
    '<body><main><h1 dir="auto">{title}</h1>\n{body}\n</main></body></html>\n'
)
# The URL is a credential. These headers stop it from leaking to other hosts, and prevent clickjacking.
_HEADERS: Final = (
    b"Content-Security-Policy: default-src 'none'; style-src 'unsafe-inline'; img-src 'self' data:; "
    b"form-action 'self'; base-uri 'none'; frame-ancestors 'none'\r\n"
    b"Referrer-Policy: same-origin\r\nX-Frame-Options: DENY\r\nVary: Accept\r\n"
)


def page(title: str, body: str, *, status: int = 200, headers: bytes = b"") -> Reply:
    """Return a page with a heading and a body."""
    text = _PAGE.format(title=escape(title), style=_style(), body=body).encode("utf-8", "replace")
    return Reply(text, status=status, content_type="text/html; charset=utf-8", headers=_HEADERS + headers)


@cache
def _style() -> str:
    return (files(__package__) / "page.css").read_text("utf-8")


def message_page(title: str, *texts: str, status: int = 200, headers: bytes = b"") -> Reply:
    """Return a page that only shows a message."""
    return page(title, "".join(map(paragraph, texts)), status=status, headers=headers)


def paragraph(text: str) -> str:
    """Render a paragraph, preserving its line breaks."""
    return f'<p class="prose" dir="auto">{escape(text)}</p>' if text else ""


def tag(name: str, attributes: Mapping[str, str | bool], body: str | None = None) -> str:
    """Render an element. Without a `body` it has no end tag. Attributes that are False are omitted."""
    rendered = "".join(
        f" {key}" if value is True else f' {key}="{escape(value)}"'
        for key, value in attributes.items()
        if value is not False
    )
    return f"<{name}{rendered}>" if body is None else f"<{name}{rendered}>{body}</{name}>"


def is_for_browser(call: Call) -> bool:
    """Return whether the client accepts HTML. Other clients get JSON."""
    return any(name == "text/html" for name, _ in parse_accept_header(call.request.headers.get("Accept", "")))


# The next two pages reveal nothing about the execution. They post to their own URL, including its query.


def signal_page() -> Reply:
    """Return the page with the button that sends a signal."""
    form = '<form method="post"><div class="choices"><button class="primary">Continue</button></div></form>'
    return page("Continue", paragraph("Nothing has been sent yet. Press the button to continue.") + form)


def decision_page() -> Reply:
    """Return the page with the Approve and Reject buttons of a plain approval."""
    form = (
        '<form method="post"><div class="field"><label for="comment">Comment</label>'
        '<textarea id="comment" name="comment" rows="3" maxlength="2000"></textarea></div>\n'
        '<div class="choices"><button class="danger" name="approved" value="false">Reject</button>'
        '<button class="primary" name="approved" value="true">Approve</button></div></form>'
    )
    return page("Your decision", paragraph("No decision has been made yet.") + form)
