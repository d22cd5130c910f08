"""Case conversion and whitespace handling compatible with Go's `unicode`, `strings` and x/text `cases`.

Python's string methods use the full Unicode mappings (`ß` -> `SS`, final sigma). The original engine applies the simple
mapping to each code point.
"""

from __future__ import annotations

import re
import unicodedata

# The characters of Go's unicode.IsSpace. Python's str.isspace also includes U+001C..U+001F.
SPACE = (
    "\t\n\v\f\r \x85\xa0\u1680" + "".join(map(chr, range(0x2000, 0x200B))) + "\u2028\u2029\u202f\u205f\u3000"
)

_FIELDS = re.compile(f"[^{SPACE}]+")
_MID_WORD = frozenset(
    "':.\u00b7\u0387\u055f\u05f4\u2018\u2019\u2024\u2027\ufe13\ufe52\ufe55\uff07\uff0e\uff1a"
)
# Characters whose UAX #29 word breaking differs from their category: letters that each form a word (Thai, Chinese,
# Hiragana), and symbols that are part of a word (modifier letters, Armenian punctuation, the narrow no-break space).
_WORD_BREAK_EXCEPTIONS = re.compile(
    "[\u02c2-\u02c5\u02d2-\u02d7\u02de-\u02df\u02e5-\u02eb\u02ed\u02ef-\u02ff\u055a-\u055c\u055e\u058a"
    "\u05f3\u066b\u0e01-\u0e30\u0e32-\u0e33\u0e40-\u0e46\u0e81-\u0eb0\u0eb2-\u0eb3\u0ebd-\u0ec6"
    "\u0edc-\u0edf\u1000-\u102a\u103f\u1050-\u1055\u105a-\u105d\u1061\u1065-\u1066\u106e-\u1070"
    "\u1075-\u1081\u108e\u1780-\u17b3\u17d7\u17dc\u1950-\u19c9\u1a20-\u1a54\u1aa7\u200b\u202f"
    "\u24b6-\u24e9\u3006-\u3007\u3021-\u3029\u3031-\u3035\u3038-\u303a\u3041-\u3096\u309d-\u309f"
    "\u30a1-\u30fa\u30fc-\u30ff\u31f0-\u31ff\u3400-\u4dbf\u4e00-\u9fff\ua708-\ua716\ua720-\ua721"
    "\ua789-\ua78a\ua9e0-\ua9e4\ua9e6-\ua9ef\ua9fa-\ua9fe\uaa60-\uaa76\uaa7a\uaa7e-\uaaaf\uaab1"
    "\uaab5-\uaab6\uaab9-\uaabd\uaac0\uaac2-\uaadd\uab5b\uf900-\ufad9\uff66-\uff9d\U00011700-\U0001171a"
    "\U00011740-\U00011746\U00017000-\U0001b2fb\U0001f130-\U0001f149\U0001f150-\U0001f169"
    "\U0001f170-\U0001f189\U0001f3fb-\U0001f3ff\U00020000-\U0003134a]"
)


def trim_space(text: str) -> str:
    """Strip surrounding whitespace like Go's `strings.TrimSpace`."""
    return text.strip(SPACE)


def fields(text: str) -> list[str]:
    """Split on whitespace like Go's `strings.Fields`."""
    return _FIELDS.findall(text)


def upper(text: str) -> str:
    """Uppercase each code point like Go's `strings.ToUpper`, which leaves `ß` and `ﬁ` unchanged."""
    return text.upper() if text.isascii() else "".join(map(_upper_char, text))


def lower(text: str) -> str:
    """Lowercase each code point like Go's `strings.ToLower`. There is no final sigma, and `İ` becomes `i`."""
    return text.lower() if text.isascii() else "".join(map(_lower_char, text))


def inverse(text: str) -> str:
    """Swap uppercase and lowercase letters. Titlecase letters such as `ǅ` are unchanged."""
    return text.swapcase() if text.isascii() else "".join(map(_inverse_char, text))


def title(text: str) -> str:
    """Lowercase the text, then apply the full titlecase mapping to each word's first cased letter.

    Word boundaries follow the part of UAX #29 that x/text implements. Letters, digits and connectors are part of a
    word, and so is a single mid-word character such as `'`, `.` or `:`. Two of those in a row, or any other character,
    end the word. `3rd` therefore becomes `3Rd`.
    """
    pieces: list[str] = []
    in_word = was_mid = False
    for char in lower(text):
        is_mid = char in _MID_WORD
        if was_mid and is_mid:
            in_word = False
        was_mid = is_mid
        if _is_cased(char):
            pieces.append(char if in_word else char.title())
            in_word = True
            continue
        pieces.append(char)
        if not is_mid and _ends_word(char):
            in_word = False
    return "".join(pieces)


def camel(text: str) -> str:
    """Convert to camelCase, dropping whitespace. Blank text is returned unchanged.

    Like the original engine, this uppercases the first *byte* of each word after the first, which corrupts a non-ASCII
    initial: `élan` -> `Ã\\ufffdlan`.
    """
    words = fields(text)
    if not words:
        return text
    return lower(words[0]) + "".join(map(_capitalize_first_byte, words[1:]))


def _capitalize_first_byte(word: str) -> str:
    if word[0] < "\x80":
        return word[0].upper() + lower(word[1:])
    encoded = word.encode("utf-8", "replace")
    return _upper_char(chr(encoded[0])) + lower(encoded[1:].decode("utf-8", "replace"))


def _upper_char(char: str) -> str:
    uppercased = char.upper()
    if len(uppercased) == 1:
        return uppercased
    # if the full mapping expands, only letters with iota subscript have a simple one
    titled = char.title()
    return titled if len(titled) == 1 else char


def _lower_char(char: str) -> str:
    return char.lower()[0]


def _inverse_char(char: str) -> str:
    match unicodedata.category(char):
        case "Lu":
            return _lower_char(char)
        case "Ll":
            return _upper_char(char)
    return char


def _is_cased(char: str) -> bool:
    return char.islower() or char.isupper() or unicodedata.category(char) == "Lt"


def _ends_word(char: str) -> bool:
    category = unicodedata.category(char)
    if category == "Cn":  # not assigned
        return True
    belongs = category[0] == "L" or category in ("Nl", "Nd", "Pc", "Mn", "Me", "Mc", "Cf")
    return belongs is (_WORD_BREAK_EXCEPTIONS.match(char) is not None)
