"""Which secrets are found in what a host says."""

from __future__ import annotations

from contextlib import nullcontext

import pytest

from node.worker.hosts.reaching import Handle
from node.worker.hosts.showing import Showing
from node.worker.hosts.strays import Strays, strays_max
from node.worker.hosts.terms import HostFailed, Opened
from thaiyyal.contract.plain import pack

LONG, SHORT = ("a.key", 'sixteen "letters'), ("a.password", "sesame")


@pytest.mark.parametrize("before", range(8))
def test_a_stray_is_found_wherever_it_begins_but_only_whole(before):
    strays = Strays()
    strays.add("a", (LONG, SHORT))
    for part in (LONG, SHORT):
        text = "." * before + part[1]
        for value, found in ((text, (part,)), (text.encode(), (part,)), (text.replace("s", "z", 1), ())):
            assert strays.long_in(pack(value), ()) + strays.short_in(pack(value), (), bool) == found


def test_the_oldest_stray_makes_room():
    strays, parts = Strays(), tuple(("a.key", f"{number:016}") for number in range(strays_max + 1))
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
def test_a_position_is_refused_for_a_secret_unless_that_may_be_chance(password, position, is_refused):
    handle = Handle(1, Opened("t", "b", "db", {"database": "postgres", "word": password}, ("word",)), None)
    strays = Strays()
    strays.add("a", (LONG,))
    strays.add("b", handle.hidden)
    with pytest.raises(HostFailed) if is_refused else nullcontext():
        Showing(strays, None, handle, None).check_kept("a position", position, {"table": "all_orders"})
