"""Go behaviour that results and error messages depend on: 64-bit integers, quoting and stable sorting."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

INT_MIN: Final = -(2**63)


def go_int(number: float) -> int:
    """Truncate a float64 like Go's `int(number)` on amd64. NaN and out-of-range values become `INT_MIN`."""
    return int(number) if -(2.0**63) <= number < 2.0**63 else INT_MIN


def wrap_int64(number: int) -> int:
    """Wrap `number` into the int64 range, like an overflow in Go."""
    return (number + 2**63) % 2**64 - 2**63


_ESCAPES = {
    "\a": "\\a",
    "\b": "\\b",
    "\f": "\\f",
    "\n": "\\n",
    "\r": "\\r",
    "\t": "\\t",
    "\v": "\\v",
    "\\": "\\\\",
    '"': '\\"',
}


def go_quote(text: str) -> str:
    """Return the text as a Go string literal, like `%q`."""
    return '"' + "".join(map(_quoted_char, text)) + '"'


def _quoted_char(char: str) -> str:
    if char in _ESCAPES:
        return _ESCAPES[char]
    if char == " " or char.isprintable():
        return char
    code = ord(char)
    if code < 0x80:
        return f"\\x{code:02x}"
    return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"


def go_time_quote(text: str) -> str:
    """Quote text like the parse errors of Go's `time` package, which escape control and non-ASCII bytes."""
    return '"' + "".join(map(_quoted_time_char, text)) + '"'


def _quoted_time_char(char: str) -> str:
    if " " <= char < "\x80":
        return f"\\{char}" if char in '"\\' else char
    return "".join(f"\\x{byte:02x}" for byte in char.encode("utf-8", "replace"))


_BLOCK = 20  # Go's sort.SliceStable: insertion sort of blocks of 20, then merges


def stable_sort[T](items: list[T], less: Callable[[T, T], bool]) -> None:
    """Sort in place with exactly the algorithm of Go's `sort.SliceStable`.

    Any stable sort gives the same result if `less` is a strict weak order. With mixed types or NaN it is not, and the
    result depends on the exact sequence of comparisons.
    """
    count = len(items)
    block = _BLOCK
    for start in range(0, count, block):
        _insertion_sort(items, start, min(start + block, count), less)
    while block < count:
        for start in range(0, count - block, 2 * block):
            _merge(items, start, start + block, min(start + 2 * block, count), less)
        block *= 2


def _insertion_sort[T](items: list[T], start: int, end: int, less: Callable[[T, T], bool]) -> None:
    for i in range(start + 1, end):
        j = i
        while j > start and less(items[j], items[j - 1]):
            items[j], items[j - 1] = items[j - 1], items[j]
            j -= 1


def _merge[T](items: list[T], low: int, middle: int, high: int, less: Callable[[T, T], bool]) -> None:
    """Merge `items[low:middle]` and `items[middle:high]` in place, with Go's SymMerge (Kim and Kutzner)."""
    if middle - low == 1:
        left, right = middle, high
        while left < right:
            half = (left + right) // 2
            if less(items[half], items[low]):
                left = half + 1
            else:
                right = half
        items[low:left] = [*items[low + 1 : left], items[low]]
        return
    if high - middle == 1:
        left, right = low, middle
        while left < right:
            half = (left + right) // 2
            if not less(items[middle], items[half]):
                left = half + 1
            else:
                right = half
        items[left : middle + 1] = [items[middle], *items[left:middle]]
        return
    centre = (low + high) // 2
    total = centre + middle
    if middle > centre:
        start, right = total - high, centre
    else:
        start, right = low, middle
    last = total - 1
    while start < right:
        half = (start + right) // 2
        if not less(items[last - half], items[half]):
            start = half + 1
        else:
            right = half
    end = total - start
    if start < middle < end:
        items[start:end] = items[middle:end] + items[start:middle]
    if low < start < centre:
        _merge(items, low, start, centre, less)
    if centre < end < high:
        _merge(items, centre, end, high, less)
