"""The client builds dataclasses from responses, and follows the cursors of pages."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from unittest.mock import AsyncMock

import pytest

from thaiyyal._transport.decoding import computed, decode, json_key, lenient
from thaiyyal._transport.paging import all_items


@dataclass
class Tree:
    name: str
    parent: Tree | None
    path: tuple[int, ...] = ()
    children: tuple[Tree, ...] = field(default=(), metadata=json_key("from"))
    listed: Sequence[Tree] = ()
    named: Mapping[str, Tree | None] = field(default_factory=dict)
    has_value: bool = field(default=False, metadata=computed(lambda item: "value" in item))
    raw: Mapping[str, Any] = field(default_factory=dict, compare=False)


def test_fields_are_converted_by_their_types() -> None:
    inner, leaf = {"name": "leaf"}, Tree("leaf", None)
    item: dict[str, Any] = {"name": "root", "parent": inner, "path": [1], "from": [inner], "listed": [inner]}
    item |= {"named": {"a": inner, "b": None}, "value": None}
    tree = decode(Tree, item)
    assert tree == Tree("root", leaf, (1,), (leaf,), [leaf], {"a": leaf, "b": None}, True)
    assert tree.raw is item


def test_unknown_keys_are_ignored_and_optional_ones_may_be_missing() -> None:
    assert decode(Tree, {"name": "a", "newer": 1}) == Tree("a", None)


def test_a_required_key_may_be_missing_only_in_a_lenient_class() -> None:
    @lenient
    @dataclass
    class Named:
        name: str

    assert decode(Named, {}).name is None
    with pytest.raises(TypeError, match="name"):
        decode(Tree, {})


async def test_paging_continues_after_an_empty_page() -> None:
    connection = AsyncMock()
    connection.call.side_effect = [
        {"items": items, "cursor": cursor} for items, cursor in (([1], "a"), ([], "b"), ([2], None))
    ]
    assert await all_items(connection, "/things", {"limit": "1"}) == [1, 2]
    queries = [call.kwargs["query"] for call in connection.call.await_args_list]
    assert queries == [{"limit": "1"}, {"limit": "1", "cursor": "a"}, {"limit": "1", "cursor": "b"}]
