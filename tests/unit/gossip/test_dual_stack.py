"""Tests that `::` binds every IPv4 and IPv6 address of the machine on one port."""

from __future__ import annotations

import errno
import socket

import pytest

from gossip import dual_stack
from gossip.dual_stack import bind_dual_stack, close_all, is_dual_stack_wildcard

KINDS = (socket.SOCK_STREAM, socket.SOCK_DGRAM)


@pytest.mark.parametrize(
    ("host", "everywhere"),
    [
        ("::", True),
        ("0:0:0:0:0:0:0:0", True),
        ("0.0.0.0", False),
        ("::1", False),
        ("localhost", False),
        ("", False),
    ],
)
def test_wildcard_hosts_are_recognized(host: str, everywhere: bool) -> None:
    assert is_dual_stack_wildcard(host) == everywhere


@pytest.mark.parametrize("kind", KINDS)
def test_both_families_have_the_same_port_and_see_plain_addresses(kind: socket.SocketKind) -> None:
    sockets = bind_dual_stack(kind, 0)
    try:
        families = [each.family for each in sockets]
        if socket.AF_INET6 not in families:
            pytest.skip("this machine has no IPv6")
        assert families == [socket.AF_INET, socket.AF_INET6]
        assert len({each.getsockname()[1] for each in sockets}) == 1
        if kind == socket.SOCK_STREAM:
            sockets[-1].listen()
        with pytest.raises(OSError, match="in use"):
            bind_dual_stack(kind, sockets[0].getsockname()[1])
    finally:
        close_all(sockets)


@pytest.mark.parametrize("missing", [errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL])
def test_a_machine_without_ipv6_listens_on_ipv4(missing: int, monkeypatch: pytest.MonkeyPatch) -> None:
    bind = dual_stack._bind

    def without_ipv6(family: socket.AddressFamily, *others: object) -> socket.socket:
        if family == socket.AF_INET6:
            raise OSError(missing, "no IPv6 here")
        return bind(family, *others)  # type: ignore[arg-type]

    monkeypatch.setattr(dual_stack, "_bind", without_ipv6)
    [only] = bind_dual_stack(socket.SOCK_STREAM, 0)
    with only:
        assert only.getsockname()[0] == "0.0.0.0"
