"""May this step connect there, and at which addresses? One answer for the relay and for `http` steps.

In this order, so that nothing leaves the machine for a host that is refused anyway:
1. the tenant's rules about the name, whatever its addresses may be; the operator's rules about the name;
2. the name is looked up;
3. the tenant's rules again, now that it is known whether the host is public; its forbids of the addresses; the
   operator's rules about the addresses.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from functools import cache, lru_cache
from typing import Final, NamedTuple, NoReturn

from node import clocks
from node.errors import ThaiyyalError
from node.rights.hosts import HostInvalid, place_of, split_place
from node.rights.judge import Verdict
from node.worker.connections import outside
from node.worker.door import BY_THE_NODE, Door, StepRefused, Use, Visit, refusal_text
from node.worker.settings import WorkerSettings
from workflow.steps.url_rules import UrlRefused, check_host, with_private

names_max: Final = 64
"""Different hosts of one attempt."""
lookups_max: Final = 16
"""Under way at once in a node, in threads of their own: slow names of steps hold up none of the node's."""
lookup_s: Final = 20.0
lookup_kept_s: Final = 5.0
"""So long the addresses of a name are used again: a lookup costs more than the rest of a connection."""
lookups_kept_max: Final = 1024


place_for: Final = lru_cache(maxsize=4096)(place_of)
"""Of a host that is spelled right, and so short: each connection asks for it several times."""


class Unreachable(ThaiyyalError):
    """The rules permit it, but the host was not reached; the text says why."""

    code = "unreachable"
    definite = True


class AddressRefused(StepRefused):
    """The tenant's rules permit it, but not the operator's; `reason` has their words."""

    code = "address_refused"

    def __init__(self, message: str, reason: str) -> None:
        super().__init__(message)
        self.reason = reason


class Way(NamedTuple):
    """How a host is reached: at one of the addresses, which are checked, or else by the proxy."""

    addresses: list[str]
    proxy: str  # "": none
    verdict: Verdict


@cache
def _threads() -> ThreadPoolExecutor:
    return ThreadPoolExecutor(lookups_max, thread_name_prefix="lookup")


async def lookup_for_steps(host: str, port: int) -> list[str]:
    """A Lookup."""
    return await outside.lookup_addresses(host, port, _threads())


class Gate:
    """Hosts are spelled as `node.rights.hosts.normal_host` gives them."""

    def __init__(
        self, door: Door, settings: WorkerSettings, lookup: outside.Lookup = lookup_for_steps
    ) -> None:
        self._door = door
        self._settings = settings
        self._lookup = lookup
        self._kept: dict[str, tuple[float, list[str]]] = {}  # by name: until when, addresses

    def at_best(self, visit: Visit, step: str, host: str, port: int) -> Verdict:
        """What the rules say before the addresses are known: a no is final. Nobody is told."""
        place = place_for(host, port)
        found = self._door.verdict(visit, step, "connect", place)
        if found.answer == "yes":
            return found
        if_public = self._door.verdict(visit, step, "connect", place, is_public=True)
        return if_public if if_public.answer == "yes" else found

    def count_name(self, visit: Visit, step: str, host: str, thing: str) -> None:
        """Raises StepRefused for one too many."""
        if host not in visit.hosts and len(visit.hosts) >= names_max:
            reason = f"the attempt has asked for {names_max} hosts already (limit: names_max={names_max})"
            self.refuse(visit, step, thing, Verdict("no", problem=BY_THE_NODE + reason))
        visit.hosts.add(host)

    def refuse(self, visit: Visit, step: str, thing: str, verdict: Verdict) -> NoReturn:
        """Tell the listeners. Raises StepRefused."""
        raise StepRefused(self._tell_refusal(visit, step, thing, verdict))

    async def admit(
        self, visit: Visit, step: str, host: str, port: int, scheme: str, checked: list[str] | None = None
    ) -> Way:
        """`scheme`: whose proxy it would take. `checked`: its addresses, where a connection has had the operator's
        rules asked. Tells the door's listeners. Raises StepRefused, Unreachable."""
        place, language = place_for(host, port), self._settings.language
        lent, advice = visit.client, ""
        if lent is not None and (step, place) == (visit.kind.http_step, lent.place):
            language, advice = language if lent.to_allow else with_private(language), lent.to_allow
        hoped = self.at_best(visit, step, host, port)
        if hoped.answer != "yes":
            self.refuse(visit, step, place, hoped)
        self.count_name(visit, step, host, place)
        proxy = self._settings.proxies.for_host(scheme, host, port)
        try:
            if not checked:
                check_host(host, language)
            find = outside.addresses_behind_proxy if proxy else outside.addresses_of
            addresses = checked or await find(host, port, self._addresses)
            verdict = self.verdict(visit, step, host, port, addresses)
            if verdict.answer != "yes":
                self.refuse(visit, step, place, verdict)
            if not checked:
                outside.check_addresses(host, addresses, language)
        except UrlRefused as error:
            is_private = "localhost addresses" in str(error) or "private IP" in str(error)
            reason = f"{place} is no public address; {advice}" if advice and is_private else str(error)
            text = self._tell_refusal(visit, step, place, Verdict("no", problem=BY_THE_NODE + reason))
            raise AddressRefused(text, reason) from None
        except OSError as error:
            self._door.tell(Use(visit, step, "connect", place, hoped))
            why = "no answer in time" if isinstance(error, TimeoutError) else "no such host"
            raise Unreachable(f"lookup {host}: {why}") from error
        self._door.tell(Use(visit, step, "connect", place, verdict))
        return Way(addresses, proxy, verdict)

    async def for_request(self, visit: Visit, step: str, origin: str) -> list[str]:
        """What the door serves an `http` step: the addresses of `scheme://host:port`; see Way."""
        scheme, _, place = origin.partition("://")
        try:
            host, port = split_place(place_of(*split_place(place)))
        except HostInvalid as error:
            raise StepRefused(f"step {visit.name(step)} may not connect to {place}: {error}") from None
        try:
            return (await self.admit(visit, step, host, port, scheme)).addresses
        except AddressRefused as error:  # the request has its own words around these
            raise AddressRefused(error.reason, error.reason) from None

    def verdict(self, visit: Visit, step: str, host: str, port: int, addresses: list[str]) -> Verdict:
        """What the rules say of each of these addresses; without any it may be public or not. Nobody is told."""
        place, judge = place_for(host, port), self._door.judge(visit.tenant)
        for is_public in sorted(set(map(outside.is_public, addresses))) or (True, False):
            found = self._door.verdict(visit, step, "connect", place, is_public=is_public)
            if found.answer != "yes" or judge is None:
                return found
        assert judge is not None
        barred = (judge.barred(visit.name(step), address, port) for address in addresses)
        return next(filter(None, barred), found)

    def _tell_refusal(self, visit: Visit, step: str, thing: str, verdict: Verdict) -> str:
        self._door.tell(Use(visit, step, "connect", thing, verdict))
        return refusal_text(visit.name(step), "connect", thing, verdict)

    async def _addresses(self, host: str, port: int) -> list[str]:
        until, addresses = self._kept.get(host, (0.0, []))
        if not addresses or clocks.awake() >= until:
            async with asyncio.timeout(lookup_s):
                addresses = await self._lookup(host, port)
            if len(self._kept) >= lookups_kept_max:
                self._kept.clear()
            self._kept[host] = clocks.awake() + lookup_kept_s, addresses
        return addresses
