"""The generated blocking client matches the async client."""

from __future__ import annotations

import inspect
from collections.abc import AsyncIterator, Iterator
from typing import Any
from unittest.mock import AsyncMock

import pytest

from thaiyyal import Client, SyncClient
from thaiyyal._transport.connection import ClusterConnection


def method_pairs(calls: object, blocking: object) -> Iterator[tuple[Any, Any]]:
    """Yield each public method of an async object and of its sub-APIs, with its blocking version."""
    for name in dir(calls):
        if not name.startswith("_") and name != "close":
            pair = getattr(calls, name), getattr(blocking, name)
            if inspect.ismethod(pair[0]):
                yield pair
            elif type(pair[0]).__module__.startswith("thaiyyal"):
                yield from method_pairs(*pair)


def test_every_method_has_the_parameters_and_docstring_of_the_async_one() -> None:
    def parameters(method: Any) -> list[inspect.Parameter]:
        return [p for p in inspect.signature(method).parameters.values() if p.kind != p.VAR_KEYWORD]

    with SyncClient(token="unused") as client:
        pairs = list(method_pairs(Client(token="unused"), client))
    assert len(pairs) > 250
    for method, blocking in pairs:
        assert (parameters(blocking), blocking.__doc__) == (parameters(method), method.__doc__), method


def test_arguments_and_the_result_are_passed_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ClusterConnection, "call", call := AsyncMock(return_value={"trust": "replaced"}))
    with SyncClient(token="unused") as client:
        assert client.cluster.replace_trust("ca", finish=True) == "replaced"
        with pytest.raises(TypeError, match="misspelled"):
            client.list(misspelled=1)  # type: ignore[arg-type]
    call.assert_awaited_once_with("POST", "/v1/cluster/trust", body={"replace": "ca", "finish": True})


def test_a_download_does_not_read_ahead(monkeypatch: pytest.MonkeyPatch) -> None:
    unread = [b"a", b"", b"c"]

    async def parts(*args: object, **options: object) -> AsyncIterator[bytes]:
        while unread:
            yield unread.pop(0)

    monkeypatch.setattr(ClusterConnection, "parts", parts)
    with SyncClient(token="unused") as client:
        backup = client.cluster.backup()
        assert (next(backup), unread) == (b"a", [b"", b"c"])
        assert list(backup) == [b"", b"c"]
