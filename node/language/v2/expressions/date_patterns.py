"""Detects date patterns from other libraries, and suggests the strftime equivalent.

Such patterns contain no `%`, so strftime would output them literally.
"""

from __future__ import annotations

import re

PATTERN_CHARS_MAX = 200

_TOKEN = re.compile(
    r"\[(?P<bracketed>[^\]]*)\]|'(?P<quoted>[^']*)'"
    r"|YYYY|yyyy|JJJJ|YY|yy|JJ|Y|y"
    r"|MMMM|MMM|MM|MI|M|dddd|ddd|DD|dd|TT|D|d|EEEE|E{1,3}"
    r"|HH24|HH12|HH|H|hh|h|mm|m|ss|s|SSSSSS|SSS|SS|ffffff|fff|tt|a|A|XXX|xxx|ZZ|Z|X|x|K|i"
    r"|(?P<other>.)",
    re.DOTALL,
)
_DIRECTIVES = {
    "YYYY": "%Y", "yyyy": "%Y", "JJJJ": "%Y", "Y": "%Y", "y": "%Y", "YY": "%y", "yy": "%y", "JJ": "%y",
    "MMMM": "%B", "MMM": "%b", "MM": "%m", "M": "%m", "DD": "%d", "dd": "%d", "TT": "%d", "D": "%d", "d": "%d",
    "dddd": "%A", "ddd": "%a", "EEEE": "%A", "EEE": "%a", "EE": "%a", "E": "%a",
    "HH24": "%H", "HH12": "%I", "HH": "%H", "H": "%H", "MI": "%M", "i": "%M", "SS": "%S", "ss": "%S", "s": "%S",
    "SSS": "%f", "SSSSSS": "%f", "fff": "%f", "ffffff": "%f", "tt": "%p", "a": "%p", "A": "%p",
    "XXX": "%z", "xxx": "%z", "ZZ": "%z", "Z": "%z", "X": "%z", "x": "%z", "K": "%z",
}  # fmt: skip
_GO_DIRECTIVES = (("2006", "%Y"), ("January", "%B"), ("Jan", "%b"), ("Monday", "%A"), ("Mon", "%a"), ("01", "%m"),
               ("02", "%d"), ("15", "%H"), ("03", "%I"), ("04", "%M"), ("05", "%S"), ("PM", "%p"))  # fmt: skip
"""The parts of Go's reference date, with their strftime directives."""


def pattern_problem(pattern: str) -> str | None:
    """Return why a string is not a strftime pattern, with a suggestion, or None if it is one."""
    if "%" in pattern:
        return None
    suggestion = _translate_go_layout(pattern) if "2006" in pattern else _translate_letter_pattern(pattern)
    shown = repr(pattern[:PATTERN_CHARS_MAX])
    if suggestion:
        return f'{shown} is a pattern of another library; write "{suggestion}"'
    return f'{shown} contains no date directive; use a pattern such as "%d.%m.%Y" or "%H:%M"'


def _translate_go_layout(pattern: str) -> str:
    for example, directive in _GO_DIRECTIVES:
        pattern = pattern.replace(example, directive)
    return pattern


def _translate_letter_pattern(pattern: str) -> str | None:
    """Translate a pattern such as `YYYY-MM-DD` to strftime, or return None if it has unknown letters."""
    parts: list[str] = []
    last = ""
    for found in _TOKEN.finditer(pattern):
        text = found["bracketed"] if found["bracketed"] is not None else found["quoted"]
        if text is None and found["other"] is not None:
            text = found["other"]
            if text.isalpha() and (text != "T" or not last):  # 2026-01-31T12:00
                return None
        if text is not None:
            parts.append(text)
            continue
        directive = _DIRECTIVES.get(found[0]) or _hour_or_minute(found[0], pattern, last)
        parts.append(directive)
        last = directive
    return "".join(parts) if last else None


def _hour_or_minute(token: str, pattern: str, last: str) -> str:
    """Return the directive for the ambiguous token `hh` or `mm`.

    `hh` is 24-hour unless the pattern has AM/PM. `mm` is the month in a date pattern that has no `MM` and no hour just
    before it.
    """
    if token[0] == "h":
        return "%I" if re.search("[aA]|tt", pattern) else "%H"
    is_clock = "M" in pattern or last in ("%H", "%I") or not re.search("[yYJdDT]", pattern)
    return "%M" if is_clock else "%m"
