"""Escapes text, so that it appears literally in HTML, XML, Markdown or Slack's mrkdwn."""

from __future__ import annotations

import html
import re
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple
from urllib.parse import quote

Escape = Callable[[str], str]


class Syntax(NamedTuple):
    """A markup language. `escape_after` returns the escape function for a value that follows the given markup."""

    title: str
    escape_after: Callable[[str], Escape]
    markup: re.Pattern[str]  # Matches a string literal that is meant as markup.


_HTML_PART: Final = re.compile(
    r"""<!--.*?(?:-->|\Z) | <!\[CDATA\[.*?(?:\]\]>|(?P<cdata>\Z))
    | <(?:[A-Za-z/?]|\Z)(?:[^>"']|"[^"]*"|'[^']*')*(?:>|["'].*|(?P<tag>\Z))""",
    re.DOTALL | re.VERBOSE,
)
_ENDS_ATTRIBUTE: Final = re.compile(r"[\s=`/]")
_MARKDOWN_SIGN: Final = re.compile(r"[\\*`~\[\]<]|&(?=#?\w+;)|(?<![^\W_])_|_(?![^\W_])|(?<=\{)\{")
_MARKDOWN_BLOCK: Final = re.compile(r"^( {0,3})(?=#{1,6} |>|[-=]{2,} *$)", re.MULTILINE)
_OPEN_LINK: Final = re.compile(r"\]\([^\s)]*\Z")
_MENTION: Final = re.compile(r"(?<![\w/=])@(?=\w)")


def _html_after(before: str) -> Escape:
    states = [part.lastgroup for part in _HTML_PART.finditer(before)]
    if states[-1:] == ["cdata"]:
        return _escape_cdata
    return _escape_unquoted if states[-1:] == ["tag"] else html.escape


def _escape_unquoted(text: str) -> str:
    """Escape a value in a tag but outside quotes, where a space would start another attribute."""
    return _ENDS_ATTRIBUTE.sub(lambda found: f"&#{ord(found[0])};", html.escape(text))


def _escape_cdata(text: str) -> str:
    """Start a new section wherever the value, alone or with its neighbours, could form the closing `]]>`."""
    return re.sub(r"(?:(?<=\])|\A)(?=>)|(?<=\])\Z", "]]><![CDATA[", text)


def _markdown_after(before: str) -> Escape:
    if _OPEN_LINK.search(before[-2000:]):
        return lambda text: quote(text, safe="%/:?#@!$&'*+,;=")
    return lambda text: _MARKDOWN_BLOCK.sub(r"\1\\", _MARKDOWN_SIGN.sub(r"\\\g<0>", text))


def _escape_mrkdwn(text: str) -> str:
    """Escape links and mentions. Slack also turns a bare `@here` into a mention, which a word joiner prevents."""
    return _MENTION.sub("@\u2060", html.escape(text, quote=False))


_TAG: Final = re.compile(r"""</?[A-Za-z][\w:-]*(?:[\s/>]|["']\Z)|<!|&(?:lt|gt|amp);""")
SYNTAXES: Final[Mapping[str, Syntax]] = {
    "html": Syntax("HTML", _html_after, _TAG),
    "xml": Syntax("XML", _html_after, _TAG),
    "markdown": Syntax("Markdown", _markdown_after, re.compile(r"\*\*|\]\(")),
    "mrkdwn": Syntax(
        "mrkdwn", lambda _: _escape_mrkdwn, re.compile(r"<(?:[@#!]|https?:|.\Z)|&(?:lt|gt|amp);")
    ),
}
