"""Tests for detecting secrets in the output of a package host."""

from __future__ import annotations

from contextlib import nullcontext

import pytest

from node.worker.hosts.connection_handle import ConnectionHandle
from node.worker.hosts.interfaces import DecryptedConnection, HostFailed
from node.worker.hosts.leak_detector import SecretLeakDetector, tracked_secrets_max
from node.worker.hosts.output_filter import HostOutputFilter
from thaiyyal.contract.serialization import pack

LONG, SHORT = ("a.key", 'sixteen "letters'), ("a.password", "sesame")


@pytest.mark.parametrize("before", range(8))
def test_a_leaked_secret_is_found_at_any_offset_but_only_in_full(before):
    strays = SecretLeakDetector()
    strays.add("a", (LONG, SHORT))
    for part in (LONG, SHORT):
        text = "." * before + part[1]
        for value, found in ((text, (part,)), (text.encode(), (part,)), (text.replace("s", "z", 1), ())):
            assert strays.long_in(pack(value), ()) + strays.short_in(pack(value), (), bool) == found


def test_the_oldest_tracked_secret_is_evicted():
    strays, parts = (
        SecretLeakDetector(),
        tuple(("a.key", f"{number:016}") for number in range(tracked_secrets_max + 1)),
    )
    strays.add("a", parts)
    assert strays.long_in(pack(parts[:2]), ()) == parts[1:2]


@pytest.mark.parametrize(
    ("password", "position", "is_refused"),
    [
        ("sesame", "/next?token=sesame&page=2", True),
        ("sesame", "bWU6c2VzYW1l", True),
        ("sesame", LONG[1], True),
        ("abc123", "9fabc1237e", False),
        ("123456", "123456", False),
        ("all_orders", "7 of all_orders", False),
        ("postgres", "7 in postgres", False),
    ],
)
def test_a_position_that_contains_a_secret_is_rejected_unless_it_may_be_coincidence(
    password, position, is_refused
):
    handle = ConnectionHandle(
        1, DecryptedConnection("t", "b", "db", {"database": "postgres", "word": password}, ("word",)), None
    )
    strays = SecretLeakDetector()
    strays.add("a", (LONG,))
    strays.add("b", handle.hidden)
    with pytest.raises(HostFailed) if is_refused else nullcontext():
        HostOutputFilter(strays, None, handle, None).check_storable(
            "a position", position, {"table": "all_orders"}
        )
