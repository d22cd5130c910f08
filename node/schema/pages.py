"""Defines `Page`, the response of every query that lists items with a text cursor."""

from __future__ import annotations

from msgspec import Struct


class Page[T](Struct, frozen=True, array_like=True):
    """One page of a list. `cursor` continues after the last item, and is None on the last page."""

    items: list[T]
    cursor: str | None
