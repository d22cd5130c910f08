"""Tests query definitions: unique routing, declared `bytes` fields, allowed callers and the wire format."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec import Struct

from node.api.shared.queries import GetWorkflow
from node.cluster.leader_watch import LeaderWatch
from node.cluster.rpc import wire
from node.cluster.rpc.engine_server import EngineServer
from node.cluster.rpc.forwarding import ClusterEngine
from node.cluster.rpc.queries import (
    Mutation,
    Query,
    group_by_method,
    request_decoder,
    response_type_of,
    to_wire_form,
)
from node.errors import RequestInvalid
from node.features import leader_request_types
from node.features.kv.queries import GetKv
from node.features.queues.queries import GetQueueDemand, ListQueues
from node.values.fields import Plain, mapper_of
from tests.support.rigs.forwarding_rig import Wires
from tests.transcripts import transcribed
from tests.unit.coordinator.rig import running


class GetNote(Query[None], frozen=True, tag=1):
    method = "engine.kv"
    text: str


class Bare(Query[None], frozen=True):
    method = "engine.notes"
    text: str


class PutNote(Mutation[int], frozen=True, tag=200):
    text: str

    async def execute(self, leader: Any, in_doubt: bool) -> int:
        return len(self.text)


class Tagged(Query[None], frozen=True, tag=1):
    method = "engine.notes"
    text: str


class Unsaid(Struct, frozen=True, array_like=True):
    hash: Plain
    note: bytes


class GetUnsaid(Query[list[Unsaid]], frozen=True):
    method = "engine.unsaid"


@pytest.mark.parametrize("pair", [(GetKv, GetNote), (Bare, Tagged), (Tagged, Bare)])
def test_two_indistinguishable_queries_are_rejected_by_name(pair: Any) -> None:
    with pytest.raises(ValueError, check=transcribed(*(f".{each.__name__}" for each in pair))):
        group_by_method(pair)


def test_an_undeclared_bytes_field_is_rejected_by_name() -> None:
    with pytest.raises(TypeError, check=transcribed("Unsaid.note")):
        mapper_of(response_type_of(GetUnsaid))


def test_every_request_declares_its_bytes_and_can_be_decoded() -> None:
    """A node builds these mappers and decoders on first use, so a mistake would not prevent its start."""
    for kind in leader_request_types():
        mapper_of(kind)
        mapper_of(response_type_of(kind))
    for kinds in group_by_method(leader_request_types()).values():
        msgspec.msgpack.Decoder(kinds)


def test_a_method_that_no_role_may_call_is_rejected() -> None:
    class GetLost(Query[None], frozen=True):
        method = "lost"

    with pytest.raises(ValueError, check=transcribed("GetLost")):
        group_by_method([GetLost])


def test_a_query_without_a_method_is_rejected_by_name() -> None:
    class GetNowhere(Query[None], frozen=True):
        pass

    with pytest.raises(TypeError, check=transcribed("GetNowhere")):
        group_by_method([GetNowhere])


async def test_a_query_is_restricted_to_voters_by_default(tmp_path: Path) -> None:
    async with running(tmp_path, {}) as rig:
        wires, watch = Wires(), LeaderWatch()
        watch.set("l", 1)
        EngineServer(wires.node("l"), rig.engine, watch, node_id="l", request_types=[PutNote, GetKv])
        ask = ClusterEngine(node_id="o", local=None, calls=wires.node("o"), watch=watch).call_leader
        assert await ask(PutNote("four")) == 4
        wires.roles["o"] = "worker"
        with pytest.raises(RequestInvalid, check=transcribed("PutNote", "worker")):
            await ask(PutNote("four"))


@pytest.mark.parametrize(
    ("question", "sent"),
    [
        (GetKv("t", "k"), b"\x93\x01\xa1t\xa1k"),
        (GetWorkflow("w"), b"\x92\xa1w\xc0"),
        (GetQueueDemand("q"), b"\xa1q"),
        (GetQueueDemand(), b"\xc0"),
        (ListQueues(), b"\xc0"),
    ],
)
def test_the_wire_format_of_queries_is_unchanged(question: Query[Any], sent: bytes) -> None:
    """Nodes of version 0.3.0 send and receive these bytes."""
    assert wire.encode(to_wire_form(question)) == sent
    assert request_decoder(group_by_method(leader_request_types())[question.method])(sent) == question


class CountNotes(Query[None], frozen=True, tag=2):
    method = "engine.notes"


def test_a_query_without_fields_is_distinguished_from_others_of_its_method() -> None:
    read = request_decoder(group_by_method([Tagged, CountNotes])["engine.notes"])
    assert read(wire.encode(to_wire_form(CountNotes()))) == CountNotes()
    assert read(wire.encode(to_wire_form(Tagged("a")))) == Tagged("a")
