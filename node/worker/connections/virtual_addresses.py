"""What addresses mean behind a wall. Pure.

127.64.0.0/10 stands for names: the address that a connection goes to tells which one was meant. 127.128.0.0/9 stands
for attempts: the address that it comes from may tell whose it is. Every other address means itself.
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
"""Of one runner: all that its attempts can use at once. The one that was not used for longest loses its address."""

_NAMES_FROM, _NAMES_COUNT = 0x7F40_0001, 2**22 - 1
_TAGS_FROM, _TAGS_COUNT = 0x7F80_0000, 2**23 - 1  # without the broadcast address


class VirtualAddressTable:
    """The names that were looked up in one runner. An address goes to another name only after four million others."""

    def __init__(self, taken: Collection[str] = ()) -> None:
        """`taken`: addresses that rules name, and that so mean themselves."""
        self._taken = frozenset(taken)
        self._addresses: OrderedDict[str, str] = OrderedDict()  # by name, least recently used first
        self._names: dict[str, str] = {}
        self._allocated = 0

    def address_of(self, name: str) -> str:
        """The same for as long as the name is in use."""
        if name not in self._addresses:
            if len(self._addresses) >= remembered_names_max:
                del self._names[self._addresses.popitem(last=False)[1]]
            self._addresses[name] = address = self._allocate()
            self._names[address] = name
        self._addresses.move_to_end(name)
        return self._addresses[name]

    def hosts_for(self, address: str) -> tuple[str, ...]:
        """The hosts that a connection to this address may be for, the likelier first; none: for a forgotten name."""
        if name := self._names.get(address):
            self._addresses.move_to_end(name)
            return (name,)
        if address == LOOPBACK:  # libraries know that name without asking
            return (LOOPBACK, LOCALHOST) if address in self._taken else (LOCALHOST, LOOPBACK)
        return () if is_virtual_address(address) and address not in self._taken else (address,)

    def _allocate(self) -> str:
        while True:
            address = _text(_NAMES_FROM + self._allocated % _NAMES_COUNT)
            self._allocated += 1
            if address not in self._taken and address not in self._names:
                return address


def is_virtual_address(address: str) -> bool:
    """Of an IPv4 address."""
    return 0 <= _number(address) - _NAMES_FROM < _NAMES_COUNT


def source_tag_for(attempt: tuple[str, int, tuple[int, ...], int], step: str) -> str:
    """The address that connections of a step in this attempt come from. Two may have the same: then it tells less."""
    return _text(_TAGS_FROM + zlib.crc32(ascii((attempt, step)).encode()) % _TAGS_COUNT)


def is_source_tag(address: str) -> bool:
    """Of an IPv4 address."""
    return 0 <= _number(address) - _TAGS_FROM < _TAGS_COUNT


def _text(number: int) -> str:
    return socket.inet_ntoa(number.to_bytes(4))


def _number(address: str) -> int:
    return int.from_bytes(socket.inet_aton(address))
