"""Sends random and mutated packets to a real member, which must never raise and must count the packets that it drops.

The first tests act as a sender without the key, who must not change any state. The others send correctly encrypted
nonsense, as a faulty member would, which must not crash other members.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator

import msgspec
import pytest
import pytest_asyncio

from gossip import Address, Gossip, Keyring
from gossip.encryption import PacketCipher
from gossip.messages import (
    ANONYMOUS,
    Ack,
    Alive,
    Dead,
    Left,
    Nack,
    NodeId,
    Ping,
    PingReq,
    Suspect,
    encode_datagram,
)

KEY = b"k" * 32
SOURCE = Address("127.0.0.1", 9)
PACKETS = 3_000


@pytest_asyncio.fixture
async def member() -> AsyncIterator[Gossip]:
    async with Gossip(
        node_id="n1", keyring=Keyring([KEY]), cluster_id="c", bind=Address("127.0.0.1", 0)
    ) as gossip:
        yield gossip


def stranger(key: bytes = KEY, cluster: str = "c", session: bytes = b"stranger") -> PacketCipher:
    return PacketCipher(Keyring([key]), cluster, session=session)


def valid(rng: random.Random) -> list[object]:
    a, b = NodeId(f"n{rng.randrange(4)}"), NodeId(f"n{rng.randrange(4)}")
    number = rng.choice([0, 1, 5, 2**53])
    return [
        rng.choice(
            [
                Ping(number, a, 1, b),
                Ack(number, a, 1),
                Nack(number, a),
                PingReq(number, a, b, SOURCE),
                Alive(a, number, SOURCE, rng.randbytes(rng.randrange(513)), 1),
                Suspect(rng.choice([a, ANONYMOUS]), b, number),
                Dead(a, b, number),
                Left(a, number),
            ]
        )
        for _ in range(rng.randrange(4))
    ]


def member_view(gossip: Gossip) -> object:
    return list(gossip.members())


def dropped(gossip: Gossip) -> int:
    return sum(count for reason, count in gossip.stats().dropped.items() if reason != "unknown_message")


async def test_random_bytes_change_nothing_and_are_counted(member: Gossip) -> None:
    rng = random.Random(1)
    before, sent = member_view(member), member.stats().sent
    for _ in range(PACKETS):
        member.on_datagram(rng.randbytes(rng.choice([0, 1, 2, 22, 39, 40, 300, 1_400, 1_401])), SOURCE)
    assert member_view(member) == before
    assert member.stats().sent == sent, "not even an answer"
    assert member.stats().received == dropped(member) == PACKETS


async def test_mutated_packets_change_nothing_and_are_counted(member: Gossip) -> None:
    rng = random.Random(2)
    before, sent = member_view(member), member.stats().sent
    cipher = stranger()
    for _ in range(PACKETS):
        packet = bytearray(cipher.encrypt(encode_datagram(valid(rng))))  # type: ignore[arg-type]
        match rng.randrange(4):
            case 0:
                packet[rng.randrange(len(packet))] ^= 1 << rng.randrange(8)
            case 1:
                del packet[rng.randrange(len(packet)) :]
            case 2:
                packet += rng.randbytes(rng.randrange(1, 50))
            case 3:
                start = rng.randrange(len(packet))
                packet[start : start + 20] = rng.randbytes(21)
        member.on_datagram(bytes(packet), SOURCE)
    assert member_view(member) == before
    assert member.stats().sent == sent
    assert dropped(member) == PACKETS


@pytest.mark.parametrize(("key", "cluster", "reason"), [(b"x" * 32, "c", "key"), (KEY, "other", "cluster")])
async def test_foreign_clusters_change_nothing_and_are_counted_apart(
    member: Gossip, key: bytes, cluster: str, reason: str
) -> None:
    rng = random.Random(3)
    before = member_view(member)
    cipher = stranger(key, cluster)
    for _ in range(100):
        member.on_datagram(cipher.encrypt(encode_datagram(valid(rng))), SOURCE)  # type: ignore[arg-type]
    assert member_view(member) == before
    assert member.stats().dropped[reason] == 100


async def test_replays_change_nothing_and_are_counted(member: Gossip) -> None:
    packet = stranger().encrypt(encode_datagram([Alive(NodeId("n2"), 3, SOURCE, b"", 1)]))
    member.on_datagram(packet, SOURCE)
    before = member_view(member)
    for _ in range(100):
        member.on_datagram(packet, SOURCE)
    assert member_view(member) == before
    assert member.stats().dropped["replayed"] == 100


async def test_stream_connections_without_the_key_get_no_response(member: Gossip) -> None:
    rng = random.Random(4)
    before = member_view(member)
    for is_encrypted in (False, True):
        body = rng.randbytes(200)
        if is_encrypted:
            body = stranger(b"x" * 32).encrypt(body)
        reader, writer = await asyncio.open_connection(*member.address)
        writer.write(len(body).to_bytes(4, "big") + body)
        assert await reader.read() == b""
        writer.close()
        await writer.wait_closed()
    assert member_view(member) == before
    assert dropped(member) == 2


async def test_a_stream_that_announces_too_much_is_closed(member: Gossip) -> None:
    reader, writer = await asyncio.open_connection(*member.address)
    writer.write(b"\xff\xff\xff\xff")
    assert await reader.read() == b""
    writer.close()
    await writer.wait_closed()


async def test_encrypted_nonsense_is_malformed_and_changes_nothing(member: Gossip) -> None:
    rng = random.Random(5)
    before = member_view(member)
    cipher = stranger()
    for _ in range(PACKETS):
        plain = msgspec.msgpack.encode(_nonsense(rng, 3)) if rng.random() < 0.5 else rng.randbytes(30)
        member.on_datagram(cipher.encrypt(plain), SOURCE)
    assert member_view(member) == before


async def test_encrypted_claims_of_a_faulty_member_never_raise(member: Gossip) -> None:
    rng = random.Random(6)
    cipher = stranger()
    for _ in range(PACKETS):
        member.on_datagram(cipher.encrypt(encode_datagram(valid(rng))), SOURCE)  # type: ignore[arg-type]
    assert member.status().phase == "member"
    member._running().check_invariants()
    me = member.get("n1")
    assert me is not None
    assert me.state.name == "ALIVE", "it refuted whatever was said of it"


def _nonsense(rng: random.Random, depth: int) -> object:
    match rng.randrange(7 if depth else 5):
        case 0:
            return rng.randrange(-5, 200)
        case 1:
            return rng.random()
        case 2:
            return "n1"
        case 3:
            return None
        case 4:
            return rng.randbytes(5)
        case 5:
            return [_nonsense(rng, depth - 1) for _ in range(rng.randrange(6))]
        case _:
            return {"a": _nonsense(rng, depth - 1)}


async def test_a_packet_that_arrives_while_the_sockets_are_bound_is_dropped() -> None:
    starting = Gossip(node_id="n1", keyring=Keyring([KEY]), cluster_id="c", bind=Address("127.0.0.1", 0))
    ping = Ping(1, NodeId("n2"), 1, NodeId("n1"))
    starting.on_datagram(stranger().encrypt(encode_datagram([ping])), SOURCE)
    async with starting:
        assert (starting.stats().received, starting.stats().sent) == (1, 0)
