"""Defines `Page`, the response of every query that lists items with a text cursor."""

from __future__ import annotations

from typing import Generic, TypeVar

from msgspec import Struct

T = TypeVar("T")


class Page(Struct, Generic[T], frozen=True, array_like=True):
    """One page of a list. `cursor` continues after the last item, and is None on the last page."""

    items: list[T]
    cursor: str | None
