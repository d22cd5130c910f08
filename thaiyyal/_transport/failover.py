"""Fails over to another region when the client's home region is cut off and suggests one.

A call that gets such a hint tries each suggested address once. After one responds, all calls go there, so that they see
the effects of that call. They return when a home node accepts writes again. Only the configured addresses may suggest
others, which rules out chains and loops.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import urlsplit

from thaiyyal._transport.credentials import is_loopback_host

failover_addresses_max: Final = 8
"""The most addresses that the client takes from one error response."""
_UNREACHABLE_COOLDOWN_FACTOR: Final = 6

_URL: Final = re.compile(r"https?://([A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\]):([0-9]{1,5})", re.ASCII)


def parse_failover_hint(problem: Mapping[str, Any]) -> tuple[str, tuple[str, ...]]:
    """Return the region and addresses in a problem's `elsewhere` field, skipping all but plain node URLs."""
    hint = problem.get("elsewhere")
    if not isinstance(hint, dict) or not isinstance(hint.get("addresses"), list):
        return "", ()
    found = [
        _URL.fullmatch(each) for each in hint["addresses"][:failover_addresses_max] if isinstance(each, str)
    ]
    addresses = dict.fromkeys(each[0] for each in found if each is not None and 0 < int(each[2]) < 65536)
    return str(hint.get("region", ""))[:100], tuple(addresses)


def is_safe_failover(own: str, named: str) -> bool:
    """Return whether sending requests to `named` is as safe as sending them to `own`.

    The client never downgrades from TLS to plain HTTP. It sends plain HTTP off this machine only if it already does so
    for `own`. A remote node cannot redirect it to this machine.
    """
    one, other = urlsplit(own), urlsplit(named)
    is_own_here, is_named_here = _is_local(one.hostname or ""), _is_local(other.hostname or "")
    if is_named_here and not is_own_here:
        return False
    return other.scheme == "https" or (one.scheme == "http" and is_named_here == is_own_here)


def _is_local(host: str) -> bool:
    return is_loopback_host(host) or host in ("0.0.0.0", "::")  # noqa: S104 - connecting to these is local


@dataclass(slots=True)
class FailoverCandidates:
    """The suggested addresses that one call or stream has not tried yet."""

    region: str | None = None  # None if no region was suggested
    left: list[str] = field(default_factory=list)


class RegionFailover:
    """Tracks where all calls go while the home region is cut off. It performs no I/O."""

    def __init__(self, *, rest_s: float, look_s: float) -> None:
        """Set the cooldown of a failed address (`rest_s`) and the interval between home probes (`look_s`)."""
        self.address: str | None = None
        self._cooldown_s = rest_s
        self._probe_interval_s = look_s
        self._next_probe_at = 0.0
        self._cooldown_until: dict[str, float] = {}

    def awake(self, addresses: list[str], now: float) -> list[str]:
        """Return the addresses that are not in cooldown."""
        self._cooldown_until = {each: until for each, until in self._cooldown_until.items() if until > now}
        return [each for each in addresses if each not in self._cooldown_until]

    def answered(self, address: str, now: float) -> bool:
        """Send all calls to this address, and return whether this starts a failover."""
        was_home = self.address is None
        if was_home:
            self._next_probe_at = now + self._probe_interval_s
        self.address = address
        return was_home

    def failed(self, address: str, now: float, *, has_answered: bool) -> None:
        """Put an address in cooldown, and send its calls back to the home region, which may redirect them again.

        The cooldown is longer if there was no response at all. The client may then be cut off along with its region,
        and each attempt would cost seconds.
        """
        self._cooldown_until[address] = now + self._cooldown_s * (
            1 if has_answered else _UNREACHABLE_COOLDOWN_FACTOR
        )
        if self.address == address:
            self.address = None

    def is_time_to_look(self, now: float) -> bool:
        """Return whether to probe the home region now. During a failover, this is true once per interval."""
        if self.address is None or now < self._next_probe_at:
            return False
        self._next_probe_at = now + self._probe_interval_s
        return True
