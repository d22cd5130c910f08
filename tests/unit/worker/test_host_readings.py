"""Tests for the limits on how many values a package host sends to its node."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime

from thaiyyal.contract.serialization import unpack
from thaiyyal.contract.triggers import Event
from thaiyyal.files import from_json
from thaiyyal.host.trigger_readers import HostTriggerReader
from thaiyyal.host.wire import message_values_max


class Bodies(list):
    def send(self, kind, number, body):
        self.append(body)


async def sent(*values):
    """Return the message bodies that are sent while none is acknowledged."""

    async def events():
        for value in values:
            yield Event(value)

    bodies = Bodies()
    reading = asyncio.create_task(HostTriggerReader(bodies.send, 1, 256).read(events(), has_positions=False))
    await asyncio.sleep(0)
    reading.cancel()
    await asyncio.wait([reading])
    return bodies


async def test_contents_of_strings_and_files_do_not_count_as_values():
    value = ["\\", '",[{' * message_values_max, b",," * message_values_max]
    _, got, *_, problem, _ = unpack((await sent(value))[0])
    assert (problem, got == value) == ("", True)


async def test_a_message_of_too_many_values_becomes_a_text_with_its_files_and_times():
    many = [""] * message_values_max
    _, got, *_, problem = unpack((await sent(["\\", b"\0", datetime(2026, 1, 1, tzinfo=UTC), many]))[0])
    assert "message_values_max" in problem
    assert from_json(got) == ["\\", b"\0", "2026-01-01T00:00:00+00:00", many]


async def test_messages_of_many_values_fill_the_prefetch_sooner():
    assert len(await sent(*[[0] * 550_000] * 6)) == 4
