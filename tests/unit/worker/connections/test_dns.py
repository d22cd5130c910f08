"""Tests for the sandbox's DNS resolver (RFC 1035) and its virtual addresses."""

from __future__ import annotations

import socket
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.worker.connections import virtual_addresses
from node.worker.connections.dns import reply_to
from node.worker.connections.virtual_addresses import VirtualAddressTable
from tests.support.rigs.egress_proxy_rig import dns_query

KNOWN = {"api.bank.example": "127.64.0.1"}.get


def outcome(packet: bytes) -> tuple[int, int]:
    """Return the response code and the number of addresses."""
    reply = reply_to(packet, KNOWN)
    assert reply is not None
    number, flags, _, answers = struct.unpack_from("!4H", reply)
    assert (number, flags >> 15) == (7, 1)
    return flags & 15, answers


def test_a_known_name_resolves_and_the_query_is_echoed_with_its_spelling() -> None:
    query = dns_query("API.bank.Example")
    reply = reply_to(query + b"\0\0\x29\x04\xd0" + bytes(6), KNOWN)  # with an EDNS option
    assert reply is not None
    assert reply[12:] == query[12:] + b"\xc0\x0c\0\1\0\1\0\0\0\0\0\4" + socket.inet_aton("127.64.0.1")
    assert outcome(query) == (0, 1)


def test_a_known_name_has_no_ipv6_address_and_all_else_is_unknown() -> None:
    assert outcome(dns_query("api.bank.example", 28)) == (0, 0)
    for query in (
        dns_query("other.example"),
        dns_query("other.example", 28),
        dns_query("api.bank.example", 16),
    ):
        assert outcome(query) == (3, 0)


def test_a_dot_inside_one_part_of_a_name_does_not_make_it_another() -> None:
    assert outcome(dns_query("api-bank.example").replace(b"-", b".")) == (3, 0)


@pytest.mark.parametrize(
    "packet",
    [
        dns_query("a")[:12],
        dns_query("a")[:-1],
        dns_query("a")[:12] + b"\xc0\x0c\0\1\0\1",
        dns_query("a." * 130 + "a"),
    ],
)
def test_an_invalid_query_gets_a_format_error(packet: bytes) -> None:
    assert outcome(packet) == (1, 0)


def test_a_response_packet_is_ignored() -> None:
    assert reply_to(reply_to(dns_query("a"), KNOWN) or b"", KNOWN) is None


@given(st.integers(0, 40), st.binary(max_size=60))
def test_arbitrary_bytes_cause_no_crash_or_amplification(kept: int, rest: bytes) -> None:
    packet = dns_query("api.bank.example")[:kept] + rest
    assert len(reply_to(packet, KNOWN) or b"") <= len(packet) + 16


def test_no_name_gets_an_address_that_a_rule_names() -> None:
    names = VirtualAddressTable(["127.64.0.1"])
    assert names.address_of("a") == names.address_of("a") == "127.64.0.2"
    assert (names.hosts_for("127.64.0.1"), names.hosts_for("127.64.0.2")) == (("127.64.0.1",), ("a",))
    assert names.hosts_for("127.0.0.1") == ("localhost", "127.0.0.1")


def test_the_address_of_an_evicted_name_maps_to_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(virtual_addresses, "remembered_names_max", 2)
    names = VirtualAddressTable()
    first, second = names.address_of("a"), names.address_of("b")
    names.hosts_for(first)
    assert names.address_of("c") not in (first, second)
    assert (names.hosts_for(first), names.hosts_for(second)) == (("a",), ())
