"""Tests that user values are located in messages by their field types."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import Struct

from node.values.fields import BigValue, Plain, Value, mapper_of, values_in
from tests.transcripts import transcribed


class Inner(Struct, frozen=True):
    name: str
    value: Value


class Message(Struct, frozen=True):
    hash: Plain
    one: Inner | None
    several: list[Inner]
    by_step: dict[str, BigValue] | None
    either: Inner | str
    last: BigValue | None = None


def test_every_value_is_found_and_replaced_where_it_is() -> None:
    mapper = mapper_of(Message)
    assert mapper is not None
    message = Message(
        b"h", Inner("a", b"1"), [Inner("b", b"2"), Inner("c", b"3")], {"s": b"4"}, Inner("d", b"5")
    )
    assert values_in(message, mapper) == [
        (b"1", False),
        (b"2", False),
        (b"3", False),
        (b"4", True),
        (b"5", False),
    ]
    changed = mapper(message, lambda value, is_big: b"x" + value)
    assert changed == Message(
        b"h", Inner("a", b"x1"), [Inner("b", b"x2"), Inner("c", b"x3")], {"s": b"x4"}, Inner("d", b"x5")
    )
    empty = Message(b"h", None, [], None, "text")
    assert (values_in(empty, mapper), mapper(empty, lambda *_: b"")) == ([], empty)


@pytest.mark.parametrize("kind", [str, int | None, list[str], dict[str, Any], tuple[list[str], str | None]])
def test_a_message_without_values_has_no_mapper(kind: Any) -> None:
    assert mapper_of(kind) is None


def test_values_in_unsupported_containers_are_rejected() -> None:
    with pytest.raises(TypeError, check=transcribed("tuple")):
        mapper_of(tuple[Inner, ...])
