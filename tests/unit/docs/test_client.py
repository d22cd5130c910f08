"""docs/reference/client.md names every method that the client has, and no other."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import thaiyyal.client
from thaiyyal.client import Client, SyncClient

PAGE = (Path(__file__).parents[3] / "docs/reference/client.md").read_text()
TABLE = PAGE.partition("## All methods")[2]


def methods_of(face: object) -> set[str]:
    """Return the names of the public methods."""
    return {name for name in dir(face) if not name.startswith("_") and callable(getattr(face, name))}


async def test_every_method_is_in_the_table() -> None:
    async with Client() as client:
        groups: dict[str, Any] = {
            name: getattr(client, name) for name in Client.__annotations__ if not name.startswith("_")
        }
        named = set(re.findall(r"`(\w+)`", re.sub(r"\| `client\.\w+`.*|`client\.\w+`:.*", "", TABLE)))
        assert named == methods_of(client) - {"close"}
        for name, face in groups.items():
            row = re.search(rf"`client\.{name}`: (.*) \|", TABLE)
            assert row is not None, f"docs/reference/client.md has no row that begins with `client.{name}`:"
            assert set(re.findall(r"`(\w+)`", row[1])) == methods_of(face), name


def test_the_blocking_client_has_the_same_methods() -> None:
    assert methods_of(SyncClient) == methods_of(Client)


def test_each_sub_api_has_its_declared_type_and_is_created_once() -> None:
    with SyncClient() as blocking:
        for client in (Client(), blocking):
            for name, annotation in type(client).__annotations__.items():
                api = getattr(client, name)
                assert annotation == f"cached_property[{type(api).__name__}]"
                assert getattr(client, name) is api
                assert getattr(thaiyyal.client, type(api).__name__) is type(api)
