"""Escapes text, so that it appears literally in HTML, XML, Markdown or Slack's mrkdwn."""

from __future__ import annotations

import html
import re
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple
from urllib.parse import quote

Escape = Callable[[str], str]


class Syntax(NamedTuple):
    """A markup language. `escape_after` returns the escape function for a value that follows the given markup.

    `shorten` returns a short text that has the same effect on later values, so that a document is scanned only once.
    """

    title: str
    escape_after: Callable[[str], Escape]
    shorten: Callable[[str], str]
    markup: re.Pattern[str]  # Matches a string literal that is meant as markup.


_HTML_PART: Final = re.compile(
    r"""<!--.*?(?:-->|(?P<comment>\Z)) | <!\[CDATA\[.*?(?:\]\]>|(?P<cdata>\Z))
    | <(?:[A-Za-z/?]|\Z)(?:[^>"']|"[^"]*"|'[^']*')*(?:>|(?P<double>".*)|(?P<single>'.*)|(?P<tag>\Z))""",
    re.DOTALL | re.VERBOSE,
)
_OPENINGS: Final = {"comment": "<!--", "cdata": "<![CDATA[", "tag": "<x", "double": '<x "', "single": "<x '"}
_URL_START: Final = re.compile(
    r"""(?<![\w-])(?:href|src|action|formaction|data)\s*=\s*(?:["']\s*)?x*\Z""", re.IGNORECASE
)
"""Matches markup that ends where the scheme of a URL can be. An `x` stands for an earlier value, which may be empty."""
_SCRIPT_SCHEMES: Final = ("javascript:", "vbscript:")
_IGNORED_IN_URL: Final = re.compile(r"\A[\0- ]+|[\t\n\r]")
_ENDS_ATTRIBUTE: Final = re.compile(r"[\s=`/]")
_MARKDOWN_SIGN: Final = re.compile(r"[\\*`~\[\]<]|&(?=#?\w+;)|(?<![^\W_])_|_(?![^\W_])|(?<=\{)\{")
_MARKDOWN_BLOCK: Final = re.compile(r"^( {0,3})(?=#{1,6} |>|[-=]{2,} *$)", re.MULTILINE)
_OPEN_LINK: Final = re.compile(r"\]\([^\s)]*\Z")
_MENTION: Final = re.compile(r"(?<![\w/=])@(?=\w)")


def _html_opening(before: str) -> str:
    """Return the opening of the comment, section, tag or attribute value in which the markup ends, or ""."""
    states = ["", *[part.lastgroup or "" for part in _HTML_PART.finditer(before)]]
    return _OPENINGS.get(states[-1], "")


def _html_url_opening(before: str) -> str:
    """Return `_html_opening`, with an attribute name if a URL starts there."""
    opening = _html_opening(before)
    is_url = opening.startswith("<x") and _URL_START.search(before[-200:])
    return f"<x href={opening[3:]}" if is_url else opening


def _html_after(before: str) -> Escape:
    escape = _xml_after(before)
    if _html_url_opening(before).startswith("<x href="):
        return lambda text: escape(_without_script(text))
    return escape


def _without_script(url: str) -> str:
    """Percent-encode the first letter of a URL that is, or could be continued to, a script. That makes it a path."""
    read = _IGNORED_IN_URL.sub("", url)
    start = read[:11].lower()
    if start and any(start.startswith(scheme) or scheme.startswith(start) for scheme in _SCRIPT_SCHEMES):
        return f"%{ord(read[0]):02X}{read[1:]}"
    return url


def _xml_after(before: str) -> Escape:
    opening = _html_opening(before)
    if opening == _OPENINGS["cdata"]:
        return _escape_cdata
    return _escape_unquoted if opening == _OPENINGS["tag"] else html.escape


def _escape_unquoted(text: str) -> str:
    """Escape a value in a tag but outside quotes, where a space would start another attribute."""
    return _ENDS_ATTRIBUTE.sub(lambda found: f"&#{ord(found[0])};", html.escape(text))


def _escape_cdata(text: str) -> str:
    """Start a new section wherever the value, alone or with its neighbours, could form the closing `]]>`."""
    return re.sub(r"(?:(?<=\])|\A)(?=>)|(?<=\])\Z", "]]><![CDATA[", text)


def _markdown_opening(before: str) -> str:
    """Return the opening of the link target in which the markup ends, or ""."""
    return "](" if _OPEN_LINK.search(before[-2000:]) else ""


def _markdown_after(before: str) -> Escape:
    if _markdown_opening(before):
        return lambda text: quote(_without_script(text), safe="%/:?#@!$&'*+,;=")
    return lambda text: _MARKDOWN_BLOCK.sub(r"\1\\", _MARKDOWN_SIGN.sub(r"\\\g<0>", text))


def _escape_mrkdwn(text: str) -> str:
    """Escape links and mentions. Slack also turns a bare `@here` into a mention, which a word joiner prevents."""
    return _MENTION.sub("@\u2060", html.escape(text, quote=False))


_TAG: Final = re.compile(r"""</?[A-Za-z][\w:-]*(?:[\s/>]|["']\Z)|<!|&(?:lt|gt|amp);""")
SYNTAXES: Final[Mapping[str, Syntax]] = {
    "html": Syntax("HTML", _html_after, _html_url_opening, _TAG),
    "xml": Syntax("XML", _xml_after, _html_opening, _TAG),
    "markdown": Syntax("Markdown", _markdown_after, _markdown_opening, re.compile(r"\*\*|\]\(")),
    "mrkdwn": Syntax(
        "mrkdwn",
        lambda _: _escape_mrkdwn,
        lambda _: "",
        re.compile(r"<(?:[@#!]|https?:|.\Z)|&(?:lt|gt|amp);"),
    ),
}
