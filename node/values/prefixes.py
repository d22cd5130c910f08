"""Finds the common prefix of strings or bytes."""

from collections.abc import Collection


def common_prefix[T: (str, bytes)](texts: Collection[T]) -> T:
    """Return the longest prefix of all these texts. There must be at least one."""
    first, last = min(texts), max(texts)
    return first[: next((at for at, each in enumerate(first) if each != last[at]), len(first))]
