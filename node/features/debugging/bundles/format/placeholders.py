"""Generates placeholders of the same type and length for strings, numbers, times and files. Pure.

Equal values get equal placeholders. Different values get different ones, as long as unused ones of that length remain.
Placeholders come from a keyed hash, so nobody without the key can test guesses against them.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable
from datetime import UTC, datetime, timedelta
from hashlib import shake_256
from itertools import count
from string import ascii_letters, ascii_lowercase, digits
from typing import Final

from node.coordinator.run.approvals.decisions import LOGIN_KINDS

KEY_BYTES: Final = 32

_DRAWS: Final = 16  # random tries before searching for an unused value
_SEARCHED_MAX: Final = 1_000_000  # a bundle cannot exhaust a larger range of numbers
_LETTERS: Final = [
    bytes([ord(alphabet[byte % len(alphabet)]) for byte in range(256)])
    for alphabet in (ascii_lowercase, ascii_letters + digits)
]
_WIDE: Final = {2: (0x100, 0x150), 3: (0x4E00, 0x5000), 4: (0x20000, 0xA000)}
"""Ranges of left-to-right letters as (first code point, count), by UTF-8 length."""
_TOKEN: Final = re.compile(r"([^ ]+) \((.+)\)", re.DOTALL)
_DIGITS: Final = re.compile(r"(-?[0.]*)([1-9][0-9.]*)(e.*)?")
_WHOLE_MAX: Final = 2**53
_INT64_MAX: Final = 2**63 - 1
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_SECONDS: Final = 100 * 365 * 86_400

Number = int | float


class PlaceholderGenerator:
    """Generates and remembers the placeholders of one bundle."""

    def __init__(self, key: bytes, words: Iterable[str] = ()) -> None:
        """Create a generator. `key` must be random and stored nowhere else. `words` are never used as placeholders."""
        self._key = key
        self._texts: dict[str, str] = {}
        self._numbers: dict[Number | str, Number] = {}
        self._data: dict[bytes, bytes] = {}
        self._times: dict[datetime, datetime] = {}
        self._taken: set[object] = set(words)

    def text(self, text: str) -> str:
        """Return a placeholder with the same number of characters and bytes.

        A login retains its kind and structure, because the run rule distinguishes users by the names in it.
        """
        kind, colon, rest = text.partition(":")
        if not colon or kind not in LOGIN_KINDS:
            return self._letters(text)
        if kind == "token" and (found := _TOKEN.fullmatch(rest)):
            return f"token:{self._letters(found[1])} ({self._name(found[2])})"
        return f"{kind}:{self._name(rest)}"

    def _name(self, name: str) -> str:
        kind, colon, rest = name.partition(":")
        return f"{kind}:{self._letters(rest)}" if colon and kind in LOGIN_KINDS else self._letters(name)

    def _letters(self, text: str) -> str:
        if text and text not in self._texts:
            real = text.encode("utf-8", "surrogatepass")
            for draw in count():
                # Fall back to wider characters when letters and digits run out, as they can for one-character strings.
                more = max(len(real) - len(text), min(draw // (32 * _DRAWS), 3))
                drawn = self._keyed_hash(b"text" + real, draw, len(text) + 2 * more)
                made = _bytes_to_text(drawn, len(text), more, _LETTERS[draw >= _DRAWS])
                if made != text and (made not in self._taken or draw > 128 * _DRAWS):
                    break
            self._taken.add(made)
            self._texts[text] = made
        return text and self._texts[text]

    def number(self, number: Number) -> Number:
        """Return a placeholder with the same sign, number of digits and position of the decimal point."""
        if isinstance(number, float) and not (number.is_integer() and abs(number) < _WHOLE_MAX):
            if math.isfinite(number) and repr(number) not in self._numbers:
                self._numbers[repr(number)] = self._fraction(number)
            return self._numbers.get(repr(number), number)
        whole = int(number)
        if whole not in self._numbers:
            self._numbers[whole] = self._whole(whole)
        return number.__class__(self._numbers[whole])

    def _whole(self, whole: int) -> Number:
        size, sign = abs(whole), -1 if whole < 0 else 1
        high = 10 ** len(str(size))
        low = 0 if 0 <= whole < 10 else high // 10
        # it must still fit a float or an int64 if the original does
        for bound in (_WHOLE_MAX, _INT64_MAX + 1):
            low, high = (low, min(high, bound)) if size < bound else (max(low, bound), high)
        if whole == -_INT64_MAX - 1:
            low, high = 10**18, _INT64_MAX
        return self._unused_number(whole, low, high, lambda digits: sign * digits)

    def _fraction(self, number: float) -> Number:
        found = _DIGITS.fullmatch(repr(number))
        assert found is not None, "it is finite, and not 0"
        before, middle, exponent = found[1], found[2].removesuffix(".0"), found[3] or ""
        point, length = middle.find("."), len(middle.replace(".", ""))

        def made(digits: int) -> float | None:
            text = str(digits) if point < 0 else f"{str(digits)[:point]}.{str(digits)[point:]}"
            other = float(before + text + exponent)
            return other if math.isfinite(other) and other else None

        def alike(digits: int) -> float | None:
            """Return the float if it has the original's shape. Not every 17-digit sequence is a distinct float."""
            other = made(digits)
            is_alike = other is not None and other.is_integer() == number.is_integer()
            return other if is_alike and len(repr(other)) == len(repr(number)) else None

        low, high = 10 ** (length - 1), 10**length
        found_alike = self._unused_number(number, low, high, alike)
        is_rare = found_alike == number and high - low > _SEARCHED_MAX
        return self._unused_number(number, low, high, made) if is_rare else found_alike

    def _unused_number(
        self, real: Number, low: int, high: int, made: Callable[[int], Number | None]
    ) -> Number:
        """Return an unused number built from an integer in `range(low, high)`, or `real` if none is found."""
        size, seed = high - low, b"number" + repr(real).encode()
        draws, searched = (_DRAWS, size) if size <= _SEARCHED_MAX else (64 * _DRAWS, 0)
        at = 0
        for draw in range(draws + searched):
            if draw < draws:
                at = int.from_bytes(self._keyed_hash(seed, draw, size.bit_length() // 8 + 9), "big")
            other = made(low + (at + draw) % size)
            if other is not None and other != real and other not in self._taken:
                self._taken.add(other)
                return other
        self._taken.add(real)
        return real

    def data(self, data: bytes) -> bytes:
        """Return a placeholder of the same length for file content or a digest."""
        if data and data not in self._data:
            for draw in range(256 * _DRAWS):
                made = self._keyed_hash(b"data" + data, draw, len(data))
                if made != data and made not in self._taken:
                    break
            self._taken.add(made)
            self._data[data] = made
        return data and self._data[data]

    def time(self, time: datetime) -> datetime:
        """Return a placeholder time in UTC. It has whole seconds if the original does."""
        if time not in self._times:
            for draw in count():
                drawn = int.from_bytes(self._keyed_hash(b"time" + time.isoformat().encode(), draw, 16), "big")
                fraction = time.microsecond and 1 + drawn // _SECONDS % 999_999
                made = _EPOCH + timedelta(seconds=drawn % _SECONDS, microseconds=fraction)
                if made != time and made not in self._taken:
                    break
            self._taken.add(made)
            self._times[time] = made
        return self._times[time]

    def _keyed_hash(self, seed: bytes, draw: int, size: int) -> bytes:
        return shake_256(self._key + draw.to_bytes(4, "big") + seed).digest(size)


def _bytes_to_text(drawn: bytes, length: int, more: int, letters: bytes) -> str:
    """Build a string of `length` characters and `length + more` bytes. Wide characters always come first."""
    wide: list[str] = []
    while more > 0 and len(wide) < length:
        width = min(-(-more // (length - len(wide))), 3) + 1
        first, choices = _WIDE[width]
        at = length + 2 * len(wide)
        wide.append(chr(first + int.from_bytes(drawn[at : at + 2], "big") % choices))
        more -= width - 1
    return "".join(wide) + drawn[len(wide) : length].translate(letters).decode()
