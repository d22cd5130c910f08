"""Defines the virtual IP addresses that are used inside a sandbox. This module does no I/O.

A destination address in 127.64.0.0/10 identifies a host name. A source address in 127.128.0.0/9 is a source tag, which
identifies the attempt that connects. All other addresses are literal.
"""

from __future__ import annotations

import socket
import zlib
from collections import OrderedDict
from collections.abc import Collection
from typing import Final

LOOPBACK: Final = "127.0.0.1"
LOCALHOST: Final = "localhost"

remembered_names_max: Final = 16_384
"""The maximum names per runner, enough for all its attempts at once. The least recently used is evicted."""

_NAMES_FROM, _NAMES_COUNT = 0x7F40_0001, 2**22 - 1
_TAGS_FROM, _TAGS_COUNT = 0x7F80_0000, 2**23 - 1  # without the broadcast address


class VirtualAddressTable:
    """Maps one runner's host names to virtual addresses. An address is reused only after four million others."""

    def __init__(self, taken: Collection[str] = ()) -> None:
        """Create the table. `taken` lists the addresses that policies name, which stay literal."""
        self._taken = frozenset(taken)
        self._addresses: OrderedDict[str, str] = OrderedDict()  # by name, least recently used first
        self._names: dict[str, str] = {}
        self._allocated = 0

    def address_of(self, name: str) -> str:
        """Return the name's virtual address, which is stable while the name is in use."""
        if name not in self._addresses:
            if len(self._addresses) >= remembered_names_max:
                del self._names[self._addresses.popitem(last=False)[1]]
            self._addresses[name] = address = self._allocate()
            self._names[address] = name
        self._addresses.move_to_end(name)
        return self._addresses[name]

    def hosts_for(self, address: str) -> tuple[str, ...]:
        """Return the hosts that an address may stand for, most likely first. Empty for an evicted name."""
        if name := self._names.get(address):
            self._addresses.move_to_end(name)
            return (name,)
        if address == LOOPBACK:  # Libraries resolve `localhost` without DNS.
            return (LOOPBACK, LOCALHOST) if address in self._taken else (LOCALHOST, LOOPBACK)
        return () if is_virtual_address(address) and address not in self._taken else (address,)

    def _allocate(self) -> str:
        while True:
            address = _text(_NAMES_FROM + self._allocated % _NAMES_COUNT)
            self._allocated += 1
            if address not in self._taken and address not in self._names:
                return address


def is_virtual_address(address: str) -> bool:
    """Return whether an IPv4 address is in the range that stands for host names."""
    return 0 <= _number(address) - _NAMES_FROM < _NAMES_COUNT


def source_tag_for(attempt: tuple[str, int, tuple[int, ...], int], step: str) -> str:
    """Return the source address for a step's connections. A collision only makes attribution less precise."""
    return _text(_TAGS_FROM + zlib.crc32(ascii((attempt, step)).encode()) % _TAGS_COUNT)


def is_source_tag(address: str) -> bool:
    """Return whether an IPv4 address is in the range of source tags."""
    return 0 <= _number(address) - _TAGS_FROM < _TAGS_COUNT


def _text(number: int) -> str:
    return socket.inet_ntoa(number.to_bytes(4))


def _number(address: str) -> int:
    return int.from_bytes(socket.inet_aton(address))
