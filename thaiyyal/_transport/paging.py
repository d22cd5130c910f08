"""Follows the cursor of a paginated route, and marks the lists that cannot be continued."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Any, Self

from thaiyyal._transport.connection import ClusterConnection


class Listing[T](tuple[T, ...]):
    """A tuple of items. Its attribute `truncated` is true if the node has more items than these."""

    truncated: bool

    def __new__(cls, items: Iterable[T], truncated: bool = False) -> Self:
        listing = super().__new__(cls, items)
        listing.truncated = truncated
        return listing


def page_query(limit: int, cursor: str | None) -> dict[str, str]:
    """Return the query parameters that request one page."""
    return {"limit": str(limit)} | ({} if cursor is None else {"cursor": cursor})


async def pages(fetch: Callable[[Any], Awaitable[Any]], field: str | int = "cursor") -> AsyncIterator[Any]:
    """Yield the response of `fetch` for each cursor. The first cursor is None, and the next one is in `field`."""
    cursor = None
    while True:
        page = await fetch(cursor)
        yield page
        if (cursor := page[field]) is None:
            return


def get_pages(
    connection: ClusterConnection,
    path: str,
    query: Mapping[str, str],
    *,
    parameter: str = "cursor",
    field: str = "cursor",
) -> AsyncIterator[Any]:
    """Yield each page of a GET route. The response's `field` is sent as the next request's `parameter`."""

    async def fetch(cursor: object) -> Any:
        position = {} if cursor is None else {parameter: str(cursor)}
        # Some routes have no cursor in release 0.23.0.
        return {field: None} | await connection.call("GET", path, query={**query, **position})

    return pages(fetch, field)


async def iterate_pages[T](page: Callable[..., Awaitable[tuple[Sequence[T], Any]]]) -> AsyncIterator[T]:
    """Yield every item of a client method that takes `limit` and `cursor`, and returns items and a cursor."""
    async for items, _ in pages(lambda cursor: page(limit=500, cursor=cursor), 1):
        for each in items:
            yield each


async def all_items(connection: ClusterConnection, path: str, query: Mapping[str, str]) -> list[Any]:
    """Return the `items` of all pages of a GET route."""
    return [item async for page in get_pages(connection, path, query) for item in page["items"]]
