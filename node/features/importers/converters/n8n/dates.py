"""Checks that JavaScript uses only the part of Luxon, n8n's date library, that dates.js implements."""

from __future__ import annotations

import re
from typing import Final

from node.features.importers.converters.n8n.exports import UnsupportedN8nNodeError
from node.features.importers.converters.n8n.tokens import DOTS, JavaScriptTokens

_DATE_RETURNING_METHODS: Final = frozenset({"plus", "minus", "startOf", "endOf", "setZone", "toUTC"})
_WITHOUT_ARGUMENTS: Final = frozenset(
    {"toUTC", "toISO", "toISODate", "toJSON", "toMillis", "valueOf", "toSeconds", "toUnixInteger", "toJSDate"}
)
_MEMBERS: Final = frozenset(
    "toFormat format toString isValid zoneName offset year quarter month day weekday ordinal daysInMonth "  # noqa: SIM905
    "weekYear weekNumber hour minute second millisecond monthLong monthShort weekdayLong weekdayShort".split()
).union(_DATE_RETURNING_METHODS, _WITHOUT_ARGUMENTS)
_MISSING: Final = re.compile(
    r"get|set|ts|c|o|loc|zone|locale|invalid(Reason|Explanation)?|numberingSystem|outputCalendar|isWeekend|localWeek\w+"
    r"|offsetName\w+|isOffsetFixed|isIn(DST|LeapYear)|getPossibleOffsets|daysInYear|weeksIn\w+|resolvedLocaleOptions"
    r"|reconfigure|setLocale|diff|diffNow|until|hasSame|equals"
    r"|to(Local|LocaleParts|ISOWeekDate|ISOTime|RFC2822|HTTP|SQL\w*|BSON|Object|Relative\w*)"
)
"""Luxon's other members. They are refused on any value, because a variable may hold a date."""
_FORMAT_PARTS: Final = re.compile(r"'[^']+'|(([A-Za-z'])\2*)")
FORMAT_TOKENS: Final = frozenset(
    "y yy yyyy q qq M MM MMM MMMM L LL LLL LLLL d dd o ooo kkkk W WW E EEE EEEE c ccc cccc "  # noqa: SIM905
    "H HH h hh m mm s ss S SSS a ZZ ZZZ X x D DD DDD DDDD T TT".split()
)
_ZONE: Final = re.compile(r"utc|UTC|[A-Z][A-Za-z]+/[\w/+-]+")


def date_members(tokens: JavaScriptTokens) -> set[int] | None:
    """Return the positions of the members that are read from dates, or None if the code does not read the time.

    Raises `UnsupportedN8nNodeError` for a member or an argument that `dates.js` does not implement.
    """
    words = tokens.words
    roots = [at for at in tokens.names() if words[at] in ("$now", "$today", "DateTime")]
    if not roots:
        return None
    members: set[int] = set()
    for root in roots:
        end = root
        if words[root] == "DateTime":
            if words[root + 1 : root + 5] != [".", "now", "(", ")"]:
                raise UnsupportedN8nNodeError("It uses DateTime for more than DateTime.now().")
            members.add(root + 2)
            end = root + 4
        while words[end + 1] in DOTS:
            if words[end + 2] not in _MEMBERS:
                raise UnsupportedN8nNodeError(
                    f"It uses .{words[end + 2][:40]} of a date, which only n8n has."
                )
            members.add(end + 2)
            if words[end + 2] not in _DATE_RETURNING_METHODS:
                break
            end = tokens.partners.get(end + 3, end + 2)
    for at in tokens.members():
        if words[at - 2] not in ("$json", "json"):
            _check_member(words[at], words[at + 1 : at + 4])
    return members


def _check_member(name: str, following: list[str]) -> None:
    if _MISSING.fullmatch(name):
        raise UnsupportedN8nNodeError(f"It uses dates and .{name[:40]}, which only n8n's dates have.")
    opens, argument, closes = following
    if opens != "(":
        return
    is_literal = argument[:1] in ("'", '"') and closes == ")" and "\\" not in argument
    if name in ("toFormat", "format"):
        found = {token for token, _ in _FORMAT_PARTS.findall(argument[1:-1]) if token}
        is_known = is_literal and found <= FORMAT_TOKENS and "''" not in argument
    elif name == "setZone":
        is_known = is_literal and _ZONE.fullmatch(argument[1:-1]) is not None
    else:
        is_known = name not in _WITHOUT_ARGUMENTS or argument == ")"
    if not is_known:
        raise UnsupportedN8nNodeError(f"It calls .{name} with arguments that are computed or not supported.")
