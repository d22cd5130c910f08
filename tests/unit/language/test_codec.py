"""Tests for the limits of the codec. Property tests cover round trips."""

from __future__ import annotations

from typing import Any

import msgpack
import pytest

from node.language import codec
from node.language.codec import CodecError, decode, encode
from node.language.values import Bytes, SliceMap
from tests.transcripts import transcribed


def nested(depth: int) -> list[Any]:
    value: list[Any] = []
    for _ in range(depth - 1):
        value = [value]
    return value


def test_values_nest_to_the_bound():
    assert decode(encode(nested(codec.depth_max))) == nested(codec.depth_max)


@pytest.mark.parametrize("depth", [codec.depth_max + 1, 1100, 5000])
def test_deeper_values_are_refused(depth: int):
    with pytest.raises(CodecError, check=transcribed()):
        encode(nested(depth))


def test_wide_values_are_not_taken_for_deep_ones():
    value = [{"a": [float(number)]} for number in range(1000)]
    assert decode(encode(value)) == value
    with pytest.raises(CodecError, check=transcribed()):
        encode([*value, nested(codec.depth_max)])


def test_opaque_containers_nest_to_a_bound_of_their_own():
    value: Any = 1.0
    for _ in range(codec.opaque_depth_max):
        value = SliceMap({"a": [value]})
    assert decode(encode(value)) == value
    with pytest.raises(CodecError, check=transcribed()):
        encode(SliceMap({"a": [value]}))


def test_hostile_nesting_is_refused_when_read():
    data = b"\xc0"
    for _ in range(codec.opaque_depth_max + 2):
        data = msgpack.packb(msgpack.ExtType(8, data))
    with pytest.raises(CodecError):
        decode(data)


@pytest.mark.parametrize("foreign", [(1,), {1, 2}, object(), 1j])
def test_unsupported_types_are_rejected(foreign: Any):
    with pytest.raises(CodecError, check=transcribed()):
        encode([foreign])


def test_whole_numbers_have_a_bound_of_their_own():
    for number in (2**64, -(2**63) - 1, 10**1000 - 1, 1 - 10**1000, (1 << 8 * 511) - 1):
        assert decode(encode([number])) == [number]
    with pytest.raises(CodecError, match="limit: 512"):
        encode(1 << 8 * 512)
    with pytest.raises(CodecError):
        decode(msgpack.packb(msgpack.ExtType(10, bytes(513))))


def test_a_lone_surrogate_is_refused():
    with pytest.raises(CodecError, check=transcribed()):
        encode("\ud800")


def test_sizes_are_bounded_both_ways(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(codec, "size_max", 10)
    assert decode(encode("x" * 9)) == "x" * 9
    with pytest.raises(CodecError, check=transcribed("12")):
        encode("x" * 11)
    with pytest.raises(CodecError, check=transcribed()):
        decode(b"\xab" + b"x" * 11)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        b"\x01\x01",
        msgpack.packb({1: 2}),
        msgpack.packb(msgpack.ExtType(99, b"")),
        msgpack.packb(msgpack.ExtType(4, b"2024-01-02T00:00:00")),
        msgpack.packb(msgpack.ExtType(4, b"yesterday")),
        msgpack.packb(msgpack.ExtType(5, b"\x01")),
    ],
)
def test_invalid_encodings_are_rejected(data: bytes):
    with pytest.raises(CodecError):
        decode(data)


def test_bytes_preserve_and_require_their_metadata():
    value = {"file": Bytes(bytes(range(256)), "image/png", "a" * 100_000), "empty": Bytes(b"")}
    assert decode(encode(value)) == value
    for body in (
        b"",
        b"\x00\x00\x00\x01\x90",
        b"\x00\x00\x00\x03\x92\x01\x02",
        b"\xff\xff\xff\xff\x92\xc0\xc0",
    ):
        with pytest.raises(CodecError):
            decode(msgpack.packb(msgpack.ExtType(9, body)))
