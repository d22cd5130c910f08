"""Tests how the steps, connections and triggers of a package are described and called."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, date, timedelta, timezone
from decimal import Decimal
from enum import Enum
from typing import Literal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.transcripts import transcribed
from thaiyyal import (
    Code,
    Connection,
    ConnectionFailed,
    Event,
    File,
    Progress,
    Secret,
    StepFailed,
    StepTypeError,
    trigger,
)
from thaiyyal.contract.introspection import describe_connection, describe_step
from thaiyyal.contract.invocation import list_partitions, validate_yielded
from thaiyyal.contract.serialization import NotPlain, pack, unpack
from thaiyyal.contract.triggers import Trigger
from thaiyyal.step_types import describe
from thaiyyal.testing import opened, reading, run_step


class _Server(Connection):
    """Any.

    Attributes:
        host: Where it is.
    """

    host: str
    port: int = 7


class Desk(_Server):
    """A help desk."""

    word: Secret = "sesame"
    headers: dict[str, Secret] | None = None
    _api: object


class Level(Enum):
    LOW = "low"


@dataclass
class Ticket:
    level: Level
    due: date | None = None


async def close(
    *, tickets: list[Ticket], script: Code | list[Code] = "", why: Literal["done"] = "done", connection: Desk
) -> Ticket:
    """Closes tickets."""
    assert tickets == [Ticket(Level.LOW, date(2026, 1, 2))]
    return tickets[0]


def test_a_connection_has_the_fields_of_its_bases_and_shows_nothing_of_a_secret():
    schema = describe_connection(Desk)["schema"]
    assert list(schema["properties"]) == ["host", "port", "word", "headers"]
    assert schema["required"] == ["host"]
    assert schema["properties"]["host"] == {"type": "string", "description": "Where it is."}
    assert schema["properties"]["word"] == {"type": "string", "x-secret": True}
    assert schema["properties"]["headers"]["x-secret"]
    assert "sesame" not in repr(Desk(host="a"))


def test_a_connection_with_a_blocking_open_is_rejected_at_definition():
    with pytest.raises(StepTypeError, check=transcribed("open")):
        type("Blocking", (Connection,), {"open": lambda self: None})


def test_a_step_description_has_its_connection_code_fields_and_result():
    found = describe_step(describe(close, name="desk.close", repeatable=True))
    assert (found["does"], found["connection"], found["repeatable"]) == ("Closes tickets.", "desk", True)
    assert found["schema"]["properties"]["script"]["x-code"]
    assert found["schema"]["additionalProperties"] is False
    assert list(found["result"]["properties"]) == ["level", "due"]


async def test_an_argument_is_converted_to_its_annotated_type():
    ticket = {"level": "low", "due": "2026-01-02"}
    assert await run_step(close, tickets=[ticket], connection=Desk(host="a")) == ticket
    with pytest.raises(StepFailed, check=transcribed("tickets[0].level", "low")) as raised:
        await run_step(close, tickets=[{"level": "high"}], connection=Desk(host="a"))
    assert raised.value.code == "invalid_data"


def code_by_edge(sql: Code): ...
def secret_in_data(*, word: Secret): ...
def two(*, connection: Desk, other: Desk): ...
def untyped(*, connection): ...


@pytest.mark.parametrize(
    "function",
    [code_by_edge, secret_in_data, two, untyped],
)
async def test_an_unsafe_or_ambiguous_parameter_is_rejected(function):
    with pytest.raises(StepTypeError, check=transcribed()):
        await run_step(function)


async def test_addresses_are_checked_before_a_connection_is_opened():
    with pytest.raises(ConnectionFailed, check=transcribed(":7")):
        async with opened(Desk(host="127.0.0.1"), allowed=["127.0.0.1:8"]):
            pass


async def test_a_trigger_resumes_after_its_position_and_is_acknowledged_in_order():
    acknowledged = []

    async def counting(*, position: str | None):
        yield Progress(behind=9)
        for number in range(int(position) + 1, 5):
            yield Event(number, position=str(number), ack=lambda number=number: acknowledged.append(number))
        yield Event(5)

    async with reading(counting, position="2") as read:
        assert [each.value for each in await read.take(2)] == [3, 4]
        assert (read.position, read.behind, acknowledged) == ("4", 9, [])
        await read.acknowledge()
        assert acknowledged == [3, 4]
        with pytest.raises(StepFailed, check=transcribed()):
            await read.take()


async def test_positions_and_partitions_are_bounded():
    async def numbered(*, count):
        return range(count)

    validate_yielded(Event(1, position="ä" * 2048), has_positions=True)
    with pytest.raises(StepFailed, check=transcribed("4096")):
        validate_yielded(Event(1, position="ä" * 2048 + "a"), has_positions=True)
    declared = Trigger("desk.parts", numbered, numbered)
    assert len(await list_partitions(declared, {"count": 1024}, None)) == 1024
    with pytest.raises(StepFailed, check=transcribed("1024")):
        await list_partitions(declared, {"count": 1025}, None)


def test_a_secret_type_from_another_library_is_rejected():
    with pytest.raises(StepTypeError, check=transcribed()):
        describe_connection(type("_Other", (Connection,), {"__annotations__": {"word": "SecretStr"}}))


def test_a_trigger_is_an_async_generator():
    with pytest.raises(StepTypeError, check=transcribed()):
        trigger("desk.tickets")(close)


ZONES = st.sampled_from([UTC, timezone(timedelta(hours=5, minutes=45))])
PLAIN = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False)
    | st.text()
    | st.binary()
    | st.datetimes(timezones=ZONES),
    lambda inner: st.lists(inner) | st.dictionaries(st.text() | st.just("$bytes"), inner),
    max_leaves=10,
)


@given(PLAIN)
def test_plain_data_round_trips(value):
    assert unpack(pack(value)) == value


def test_files_keep_their_names_and_decimals_their_digits():
    file, *numbers = unpack(
        pack([File(b"\0", "a/b", "ä"), Decimal("0.10"), Decimal("0.12345678901234567890")])
    )
    assert (file, file.type, file.name, numbers) == (b"\0", "a/b", "ä", [0.1, "0.12345678901234567890"])


@pytest.mark.parametrize(
    "packed", [b"", b"[" * 100_000, b"1\0", b'[{"m":0},{"m":0}]\0["m",[[1,null,null]]]\0x'], ids=len
)
def test_invalid_packed_data_is_rejected(packed):
    with pytest.raises(NotPlain):
        unpack(packed)
