"""Going to another region, when the client's own says that it is cut off and names one.

A call that is told so tries the addresses that were named, each once. When one has answered, all calls go there, so
that they see what that call has done, until a node of the client's own says that it takes changes again. Only the
addresses that the client was given may name others: there are no chains, and so no loops.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import urlsplit

from thaiyyal._transport.credentials import is_loopback_host

failover_addresses_max: Final = 8
"""Addresses that a client takes from one refusal."""
_UNREACHABLE_COOLDOWN_FACTOR: Final = 6

_URL: Final = re.compile(r"https?://([A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\]):([0-9]{1,5})", re.ASCII)


def parse_failover_hint(problem: Mapping[str, Any]) -> tuple[str, tuple[str, ...]]:
    """(region, addresses) of a problem's `elsewhere`; what is no plain URL of a node is left out."""
    hint = problem.get("elsewhere")
    if not isinstance(hint, dict) or not isinstance(hint.get("addresses"), list):
        return "", ()
    found = [
        _URL.fullmatch(each) for each in hint["addresses"][:failover_addresses_max] if isinstance(each, str)
    ]
    addresses = dict.fromkeys(each[0] for each in found if each is not None and 0 < int(each[2]) < 65536)
    return str(hint.get("region", ""))[:100], tuple(addresses)


def is_safe_failover(own: str, named: str) -> bool:
    """Is what goes to `named` as safe as what goes to `own`? Never from TLS to plain HTTP, never in plain HTTP off this
    machine unless it leaves it so already, and never to this machine on the word of another."""
    one, other = urlsplit(own), urlsplit(named)
    is_own_here, is_named_here = _is_local(one.hostname or ""), _is_local(other.hostname or "")
    if is_named_here and not is_own_here:
        return False
    return other.scheme == "https" or (one.scheme == "http" and is_named_here == is_own_here)


def _is_local(host: str) -> bool:
    return is_loopback_host(host) or host in ("0.0.0.0", "::")  # noqa: S104 - to connect, these are this machine


@dataclass(slots=True)
class FailoverCandidates:
    """Of one call or stream: what it was told to try, and has not tried yet."""

    region: str | None = None  # None: it was told nothing
    left: list[str] = field(default_factory=list)


class RegionFailover:
    """Where all calls go while the client's own region is cut off. Pure."""

    def __init__(self, *, rest_s: float, look_s: float) -> None:
        """`rest_s`: an address that failed is not followed to so long; `look_s`: between two looks at home."""
        self.address: str | None = None
        self._cooldown_s = rest_s
        self._probe_interval_s = look_s
        self._next_probe_at = 0.0
        self._cooldown_until: dict[str, float] = {}

    def awake(self, addresses: list[str], now: float) -> list[str]:
        """Those that have not failed of late."""
        self._cooldown_until = {each: until for each, until in self._cooldown_until.items() if until > now}
        return [each for each in addresses if each not in self._cooldown_until]

    def answered(self, address: str, now: float) -> bool:
        """True: the client was at home until now."""
        was_home = self.address is None
        if was_home:
            self._next_probe_at = now + self._probe_interval_s
        self.address = address
        return was_home

    def failed(self, address: str, now: float, *, has_answered: bool) -> None:
        """Calls go home again, where they are told where to go if need be. Without any answer the client may be cut
        off with its region, and each try costs it seconds: then the rest is long."""
        self._cooldown_until[address] = now + self._cooldown_s * (
            1 if has_answered else _UNREACHABLE_COOLDOWN_FACTOR
        )
        if self.address == address:
            self.address = None

    def is_time_to_look(self, now: float) -> bool:
        """Whether home is well again. True once in `look_s`."""
        if self.address is None or now < self._next_probe_at:
            return False
        self._next_probe_at = now + self._probe_interval_s
        return True
