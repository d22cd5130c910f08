"""Tests the encryption of gossip packets, and the reason given for each rejected packet."""

from __future__ import annotations

import random

import pytest

from gossip.encryption import OVERHEAD_BYTES, REASONS, CounterExhausted, Keyring, PacketCipher
from gossip.errors import PacketRejected, SettingsInvalid

OLD, NEW, THIRD = b"o" * 32, b"n" * 32, b"t" * 32


def make_cipher(
    *keys: bytes, cluster: str = "c1", session: bytes = b"sessionA", **bounds: int
) -> PacketCipher:
    return PacketCipher(Keyring(keys or (OLD,)), cluster, session=session, **bounds)


def rejection_reason(opener: PacketCipher, packet: bytes, bytes_max: int = 1_400) -> str:
    with pytest.raises(PacketRejected) as caught:
        opener.decrypt(packet, bytes_max=bytes_max)
    assert caught.value.reason in REASONS
    return caught.value.reason


def test_a_packet_encrypted_by_one_member_is_decrypted_by_another() -> None:
    packet = make_cipher().encrypt(b"hello")
    assert len(packet) == 5 + OVERHEAD_BYTES
    assert b"hello" not in packet
    assert make_cipher(session=b"sessionB").decrypt(packet, bytes_max=1_400) == b"hello"


def test_the_first_key_encrypts_and_all_keys_decrypt() -> None:
    assert make_cipher(NEW, OLD).decrypt(make_cipher(OLD, NEW).encrypt(b"x"), bytes_max=1_400) == b"x"
    assert rejection_reason(make_cipher(NEW), make_cipher(OLD).encrypt(b"x")) == "key"


def test_key_rotation_never_interrupts_communication() -> None:
    rings = [Keyring([OLD]) for _ in range(3)]
    ciphers = [PacketCipher(ring, "c1", session=bytes([i]) * 8) for i, ring in enumerate(rings)]

    def all_talk() -> None:
        for sender in ciphers:
            packet = sender.encrypt(b"x")
            for receiver in ciphers:
                if receiver is not sender:
                    assert receiver.decrypt(packet, bytes_max=1_400) == b"x"

    for act in (lambda r: r.install(NEW), lambda r: r.use(NEW), lambda r: r.remove(OLD)):
        for ring in rings:
            act(ring)
            all_talk()
    assert rejection_reason(ciphers[0], make_cipher(OLD, session=b"sessionZ").encrypt(b"x")) == "key"


def test_a_keyring_refuses_what_would_lock_members_out() -> None:
    ring = Keyring([OLD], keys_max=2)
    with pytest.raises(SettingsInvalid):
        ring.use(NEW)
    with pytest.raises(SettingsInvalid):
        ring.remove(OLD)
    ring.install(NEW)
    ring.install(NEW)
    assert len(ring) == 2
    with pytest.raises(SettingsInvalid):
        ring.install(THIRD)
    with pytest.raises(SettingsInvalid):
        Keyring([])
    with pytest.raises(SettingsInvalid):
        Keyring([b"short"])
    with pytest.raises(SettingsInvalid):
        make_cipher(session=b"short")


def test_another_cluster_with_the_same_key_is_foreign() -> None:
    assert rejection_reason(make_cipher(), make_cipher(cluster="c2").encrypt(b"x")) == "cluster"


def test_the_cluster_id_is_authenticated_not_only_hinted() -> None:
    packet = bytearray(make_cipher(cluster="c2").encrypt(b"x"))
    packet[3:7] = make_cipher(cluster="c1").encrypt(b"x")[3:7]
    assert rejection_reason(make_cipher(), bytes(packet)) == "forged"


def test_the_version_is_checked_and_authenticated() -> None:
    packet = bytearray(make_cipher().encrypt(b"x"))
    packet[2] += 1
    assert rejection_reason(make_cipher(), bytes(packet)) == "version"


@pytest.mark.parametrize("position", range(OVERHEAD_BYTES + 5))
def test_no_byte_can_be_changed(position: int) -> None:
    packet = bytearray(make_cipher().encrypt(b"hello"))
    packet[position] ^= 1
    rejection_reason(make_cipher(), bytes(packet))


def test_replays_are_dropped_and_reordering_is_not_a_replay() -> None:
    sender, receiver = make_cipher(), make_cipher(session=b"sessionB")
    packets = [sender.encrypt(bytes([i])) for i in range(200)]
    random.Random(1).shuffle(packets)
    for packet in packets:
        receiver.decrypt(packet, bytes_max=1_400)
    for packet in packets:
        assert rejection_reason(receiver, packet) == "replayed"


def test_a_packet_older_than_the_window_counts_as_replayed() -> None:
    sender, receiver = make_cipher(), make_cipher(session=b"sessionB")
    packets = [sender.encrypt(b"x") for _ in range(1_026)]
    receiver.decrypt(packets[1_025], bytes_max=1_400)
    receiver.decrypt(packets[2], bytes_max=1_400)
    assert rejection_reason(receiver, packets[1]) == "replayed"
    assert rejection_reason(receiver, packets[0]) == "replayed"


def test_a_forged_packet_does_not_move_the_window() -> None:
    sender, receiver = make_cipher(), make_cipher(session=b"sessionB")
    first, second = sender.encrypt(b"1"), sender.encrypt(b"2")
    forged = bytearray(second)
    forged[19:23] = b"\xff\xff\xff\xff"
    assert rejection_reason(receiver, bytes(forged)) == "forged"
    assert receiver.decrypt(first, bytes_max=1_400) == b"1"
    assert receiver.decrypt(second, bytes_max=1_400) == b"2"


def test_sessions_are_limited_and_the_least_recently_heard_is_evicted() -> None:
    receiver = make_cipher(session=b"sessionB", sessions_max=2)
    packets = [make_cipher(session=bytes([i]) * 8).encrypt(b"x") for i in range(3)]
    for packet in packets:
        receiver.decrypt(packet, bytes_max=1_400)
    assert rejection_reason(receiver, packets[2]) == "replayed"
    assert rejection_reason(receiver, packets[1]) == "replayed"
    assert receiver.decrypt(packets[0], bytes_max=1_400) == b"x", "forgotten: taken once more"


def test_size_below_at_and_above_the_bound() -> None:
    for size, fits in ((1_399, True), (1_400, True), (1_401, False)):
        packet = make_cipher().encrypt(b"x" * (size - OVERHEAD_BYTES))
        assert len(packet) == size
        if fits:
            make_cipher().decrypt(packet, bytes_max=1_400)
        else:
            assert rejection_reason(make_cipher(), packet) == "oversized"


@pytest.mark.parametrize("packet", [b"", b"T", b"TG", b"TG\x01" + bytes(20), b"XX" + bytes(60)])
def test_bytes_that_are_no_packet_are_garbage(packet: bytes) -> None:
    assert rejection_reason(make_cipher(), packet) == "garbage"


def test_no_nonce_is_used_twice() -> None:
    sender = make_cipher()
    nonces = {sender.encrypt(b"x")[11:23] for _ in range(1_000)}
    assert len(nonces) == 1_000
    sender._counter = 2**32 - 2  # four billion packets later
    sender.encrypt(b"x")
    with pytest.raises(CounterExhausted):
        sender.encrypt(b"x")
