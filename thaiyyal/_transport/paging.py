"""Follows the `cursor` of a paginated route."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from typing import Any

from thaiyyal._transport.connection import ClusterConnection


def page_query(limit: int, cursor: str | None) -> dict[str, str]:
    """Return the query parameters that request one page."""
    return {"limit": str(limit)} | ({} if cursor is None else {"cursor": cursor})


async def pages(fetch: Callable[[str | None], Awaitable[Any]]) -> AsyncIterator[Any]:
    """Yield the response of `fetch` for each cursor. The cursor of the first page is None."""
    cursor = None
    while True:
        page = await fetch(cursor)
        yield page
        if (cursor := page["cursor"]) is None:
            return


def get_pages(connection: ClusterConnection, path: str, query: Mapping[str, str]) -> AsyncIterator[Any]:
    """Yield each page of a GET route."""
    return pages(
        lambda cursor: connection.call(
            "GET", path, query=query if cursor is None else {**query, "cursor": cursor}
        )
    )


async def all_items(connection: ClusterConnection, path: str, query: Mapping[str, str]) -> list[Any]:
    """Return the `items` of all pages of a GET route."""
    return [item async for page in get_pages(connection, path, query) for item in page["items"]]
