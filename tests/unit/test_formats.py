"""Tests the backward and forward compatibility of wire and storage formats against golden bytes.

Data that any release has sent or stored must stay readable. If a golden test fails, the code has changed a format.
Append new fields with defaults, never change a tag, and never remove anything.

`python -m tests.formats` records new types. A format that has not been released may still change: delete its entry in
tests/data/formats and record it again.
"""

from __future__ import annotations

import importlib
import json
import pkgutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

import gossip
import node
import raft
from gossip.errors import MalformedGossipMessage
from gossip.messages import decode_datagram, decode_stream
from node.coordinator.run import commands
from node.coordinator.run.recordings.recorded_events import LookupKind
from node.coordinator.state.executions.recordings import RecordedRules
from node.features import schema
from node.features.debugging.bundles.format.file import unpack_bundle
from node.features.debugging.bundles.format.reader import BundleRecordingReader
from node.features.debugging.replay.change import ReplayChange
from node.features.debugging.replay.replay import replay
from node.language import codec
from node.peers.rpc import PeerRpc
from node.peers.settings import PeerSettings, TrafficClass
from node.schema.pages import Page
from node.worker.task_protocol import Heartbeat, TaskMessage, TaskPort, encode
from raft.messages import TimeoutNow, decode_known_messages
from tests import bundle_formats, formats
from tests.format_names import recorded_name
from tests.formats import FAMILIES, kinds, read, told

WRITTEN = [(family, name) for family in FAMILIES for name in read(family)]
FUTURE = {"from": ["the", "future"]}


def golden(family: str, name: str) -> tuple[bytes, Any, Any]:
    """Return the golden bytes, their recorded value, and the type that decodes them."""
    entry = read(family)[name]
    known = kinds(FAMILIES[family])
    assert name in known, f"{name} is not read any more; data and members that have it are still there"
    return bytes.fromhex(entry["bytes"]), entry["is"], known[name][1]


def assert_fields_preserved(now: Any, then: Any, where: str) -> None:
    """Assert that every recorded field has the same value. New fields are allowed."""
    if isinstance(then, dict):
        assert isinstance(now, dict), where
        for field, value in then.items():
            assert field in now, f"{where}.{field} is gone"
            assert_fields_preserved(now[field], value, f"{where}.{field}")
    elif isinstance(then, list):
        if isinstance(now, dict):  # A tuple became a struct, which has the same encoding but can grow.
            now = list(now.values())[: len(then)]
        assert isinstance(now, list), where
        assert len(now) == len(then), where
        for place, (a, b) in enumerate(zip(now, then, strict=True)):
            assert_fields_preserved(a, b, f"{where}[{place}]")
    else:
        assert now == then, where


def test_every_wire_and_storage_type_has_golden_bytes():
    assert not list(formats.missing()), "run `python -m tests.formats` and commit what it writes"
    assert len(WRITTEN) > 100


def test_every_array_like_struct_is_covered():
    """An array-like struct is encoded without field names, so its field order is part of the format."""
    for package in (gossip, node, raft):
        for module in pkgutil.walk_packages(package.__path__, package.__name__ + "."):
            importlib.import_module(module.name)
    seen = {f"{kind.__module__}.{kind.__name__}" for kind in formats.reached()} | formats.ELSEWHERE
    unseen = {
        f"{kind.__module__}.{kind.__name__}"
        for kind in structs()
        if kind.__struct_config__.array_like
        and kind.__module__.partition(".")[0] in ("gossip", "node", "raft")
        and kind.__module__ not in ("node.worker.messages", "node.features.graphql.resolver.messages")
        and kind.__module__ in sys.modules  # otherwise another test defined it
    }
    missed = sorted(unseen - seen)
    assert not missed, "put these into a family of tests/formats.py, or into ELSEWHERE"


def structs(of: type = msgspec.Struct) -> Iterator[type[msgspec.Struct]]:
    for kind in of.__subclasses__():
        yield kind
        yield from structs(kind)


@pytest.mark.parametrize(("family", "name"), WRITTEN)
def test_bytes_of_every_version_are_read(family: str, name: str):
    data, then, reader = golden(family, name)
    found = msgspec.msgpack.decode(data, type=reader)
    kind = reader if isinstance(found, Page) else type(found)  # A page has no tag.
    assert recorded_name(kind) == name, "the tag stands for another kind now"
    assert_fields_preserved(told(found), then, name)


@pytest.mark.parametrize(("family", "name"), WRITTEN)
def test_older_versions_can_read_the_current_encoding(family: str, name: str):
    """The fields that an older version knows are still in the same positions."""
    data, _, reader = golden(family, name)
    before = msgspec.msgpack.decode(data, strict=False)
    now = msgspec.msgpack.decode(formats.encode(msgspec.msgpack.decode(data, type=reader)), strict=False)
    assert_prefix(now, before, name)


def assert_prefix(now: Any, before: Any, where: str) -> None:
    if isinstance(before, list):
        assert isinstance(now, list), where
        assert len(now) >= len(before), where
        for place, value in enumerate(before):
            assert_prefix(now[place], value, f"{where}[{place}]")
    elif isinstance(before, dict):
        assert isinstance(now, dict), where
        for key, value in before.items():
            assert_prefix(now[key], value, f"{where}[{key!r}]")
    else:
        assert now == before, where


@pytest.mark.parametrize(("family", "name"), WRITTEN)
def test_a_field_that_a_later_version_added_is_ignored(family: str, name: str):
    data, _, reader = golden(family, name)
    now = formats.encode(msgspec.msgpack.decode(data, type=reader))
    later = msgspec.msgpack.decode(now)
    if isinstance(later, list):
        later.append(FUTURE)
    else:
        later["from_the_future"] = FUTURE
    found = msgspec.msgpack.decode(msgspec.msgpack.encode(later), type=reader)
    assert told(found) == told(msgspec.msgpack.decode(now, type=reader))


@pytest.mark.parametrize("name", formats.FILES)
def test_a_file_of_every_version_is_read(tmp_path: Path, name: str):
    written = read("files")
    assert name in written, "run `python -m tests.formats` and commit what it writes"
    entry = written[name]
    found = formats.FILES[name][1](tmp_path / name, bytes.fromhex(entry["bytes"]))
    assert_fields_preserved(json.loads(json.dumps(found)), entry["is"], name)


def test_numeric_codes_and_omitted_defaults_in_recordings_are_stable():
    """The golden samples miss these, because rules omit their defaults and `Taken.about` is a plain number."""
    rules = msgspec.msgpack.decode(msgspec.msgpack.encode([15]), type=RecordedRules)
    then = (15, 200_000, 3, 100, 1_000_000, 28 << 20, 10_000, 8 << 20, 30 * 86_400)
    assert msgspec.structs.astuple(rules)[: len(then)] == then
    names = "CHANCE SLOT RATE WINDOW BREAKER LETTER HOLD KEYED CHILD CHILD_END PROBLEM NODE_KIND"
    assert [LookupKind[name] for name in names.split()] == list(range(1, 13))


def test_the_names_and_defaults_in_bundles_keep_their_meaning():
    now, then = bundle_formats.names(), bundle_formats.written()
    assert now.keys() <= then.keys(), "run `python -m tests.formats` and commit what it writes"
    assert {name: now.get(name) for name in then} == then, "bundles that people keep have these"


@pytest.mark.parametrize("file", sorted(formats.DIRECTORY.glob("*.tnx")), ids=lambda file: file.name)
def test_a_bundle_of_every_version_is_opened_shown_and_replayed(file: Path):
    """Each bundle was exported by a real node. The JSON file next to it holds the `repr` of its results."""
    bundle = unpack_bundle(file.read_bytes())
    reading, found = BundleRecordingReader(bundle), {}
    for id in bundle.sources:
        timeline = reading.timeline(id)
        assert (timeline.exact_until, timeline.last) == (None, len(timeline.events))
        assert reading.plan(timeline.definition.payload).steps
        results = [
            [each.seq, each.step, [*each.path], repr(codec.decode(each.value))] for each in timeline.results
        ]
        found[id] = {"events": timeline.last, "results": results}
    assert (found, bundle.edited) == (json.loads(file.with_suffix(".json").read_text()), ())
    if not bundle.has_placeholders:
        assert replay(reading, bundle.id, ReplayChange()).verdict.outcome == "same"


# ---- Message types that this version does not know

UNKNOWN = msgspec.msgpack.encode([99, "from the future"])


def test_an_unknown_raft_message_is_counted_and_the_rest_of_its_frame_is_read():
    frame = msgspec.msgpack.encode([[99, "from the future"], [12, 5]])
    assert decode_known_messages(frame) == ([TimeoutNow(5)], 1)


def test_an_unknown_gossip_message_is_counted_and_the_rest_of_its_datagram_is_read():
    known = msgspec.msgpack.decode(golden("gossip", "Ping")[0])
    messages, unknown = decode_datagram(msgspec.msgpack.encode([[99, "x"], known]))
    assert (len(messages), unknown) == (1, 1)
    with pytest.raises(MalformedGossipMessage):
        decode_stream(UNKNOWN)  # An unknown request must fail, so that its sender finds out.


class Wire:
    """A minimal fake mesh for the two tests below."""

    def __init__(self) -> None:
        self.settings = PeerSettings()
        self.node_id = "n1"
        self.on_frames: Any = None
        self.heard: list[TaskMessage] = []

    def handle(self, *args: Any, on_frames: Any, **others: Any) -> None:
        assert args in ((), (TrafficClass.API,))
        self.on_frames = on_frames

    def role_of(self, *peer: Any) -> None:
        return None

    def on_message(self, peer: str, message: TaskMessage) -> None:
        self.heard.append(message)


def test_an_unknown_message_between_leader_and_worker_is_counted_and_the_next_is_read():
    wire = Wire()
    port = TaskPort("n1", wire)  # type: ignore[arg-type]
    port.serve_leader(wire)  # type: ignore[arg-type]
    beat = Heartbeat(1, 1, 0.5, 4, 0)
    wire.on_frames("n2", [UNKNOWN, encode(beat)])
    assert (port.garbage_total, wire.heard) == (1, [beat])


async def test_an_unknown_rpc_message_is_counted():
    wire = Wire()
    calls = PeerRpc(wire)  # type: ignore[arg-type]
    wire.on_frames("n2", [UNKNOWN])
    assert calls.stats().garbage == 1
    await calls.close()


def test_an_unknown_command_of_the_log_is_never_skipped():
    """A replica that skipped the command would diverge from the others."""
    batch = msgspec.msgpack.decode(commands.encode(commands.Batch(0.0, 0.0, 1, [])))
    batch[-1] = [[99, "from the future"]]
    with pytest.raises(msgspec.DecodeError):
        schema().decode(msgspec.msgpack.encode(batch))
