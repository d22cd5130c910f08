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
from node.authorization.evaluator import AuthorizationDecision
from node.authorization.hosts import HostInvalid, format_endpoint, split_endpoint
from node.errors import ThaiyyalError
from node.language.steps.url_rules import UrlRefused, allow_private_addresses, check_host
from node.worker.broker.access_broker import (
    NODE_REFUSAL_PREFIX,
    AccessBroker,
    AccessEvent,
    AccessSession,
    StepRefused,
    refusal_text,
)
from node.worker.connections import resolver
from node.worker.settings import WorkerSettings

names_max: Final = 64
"""Different hosts of one attempt."""
lookups_max: Final = 16
"""Under way at once in a node, in threads of their own: slow names of steps hold up none of the node's."""
lookup_s: Final = 20.0
lookup_cache_s: Final = 5.0
"""So long the addresses of a name are used again: a lookup costs more than the rest of a connection."""
cached_lookups_max: Final = 1024


format_endpoint_cached: Final = lru_cache(maxsize=4096)(format_endpoint)
"""Of a host that is spelled right, and so short: each connection asks for it several times."""


class HostUnreachable(ThaiyyalError):
    """The rules permit it, but the host was not reached; the text says why."""

    code = "unreachable"
    definite = True


class AddressRefused(StepRefused):
    """The tenant's rules permit it, but not the operator's; `reason` has their words."""

    code = "address_refused"

    def __init__(self, message: str, reason: str) -> None:
        super().__init__(message)
        self.reason = reason


class EgressRoute(NamedTuple):
    """How a host is reached: at one of the addresses, which are checked, or else by the proxy."""

    addresses: list[str]
    proxy: str  # "": none
    verdict: AuthorizationDecision


@cache
def _threads() -> ThreadPoolExecutor:
    return ThreadPoolExecutor(lookups_max, thread_name_prefix="lookup")


async def lookup_for_steps(host: str, port: int) -> list[str]:
    """A Lookup."""
    return await resolver.lookup_addresses(host, port, _threads())


class EgressAuthorizer:
    """Hosts are spelled as `node.rights.hosts.normal_host` gives them."""

    def __init__(
        self,
        access_broker: AccessBroker,
        settings: WorkerSettings,
        lookup: resolver.AddressLookup = lookup_for_steps,
    ) -> None:
        self._access_broker = access_broker
        self._settings = settings
        self._lookup = lookup
        self._lookup_cache: dict[str, tuple[float, list[str]]] = {}  # by name: until when, addresses

    def preliminary_verdict(
        self, session: AccessSession, step: str, host: str, port: int
    ) -> AuthorizationDecision:
        """What the rules say before the addresses are known: a no is final. Nobody is told."""
        endpoint = format_endpoint_cached(host, port)
        found = self._access_broker.verdict(session, step, "connect", endpoint)
        if found.answer == "yes":
            return found
        if_public = self._access_broker.verdict(session, step, "connect", endpoint, is_public=True)
        return if_public if if_public.answer == "yes" else found

    def count_name(self, session: AccessSession, step: str, host: str, resource: str) -> None:
        """Raises StepRefused for one too many."""
        if host not in session.hosts and len(session.hosts) >= names_max:
            reason = f"the attempt has asked for {names_max} hosts already (limit: names_max={names_max})"
            self.refuse(
                session, step, resource, AuthorizationDecision("no", problem=NODE_REFUSAL_PREFIX + reason)
            )
        session.hosts.add(host)

    def refuse(
        self, session: AccessSession, step: str, resource: str, verdict: AuthorizationDecision
    ) -> NoReturn:
        """Tell the listeners. Raises StepRefused."""
        raise StepRefused(self._report_refusal(session, step, resource, verdict))

    async def admit(
        self,
        session: AccessSession,
        step: str,
        host: str,
        port: int,
        scheme: str,
        checked: list[str] | None = None,
    ) -> EgressRoute:
        """`scheme`: whose proxy it would take. `checked`: its addresses, where a connection has had the operator's
        rules asked. Tells the door's listeners. Raises StepRefused, Unreachable."""
        endpoint, language = format_endpoint_cached(host, port), self._settings.language
        grant, advice = session.client, ""
        if grant is not None and (step, endpoint) == (session.kind.http_step, grant.endpoint):
            language, advice = (
                language if grant.allow_hint else allow_private_addresses(language),
                grant.allow_hint,
            )
        preliminary = self.preliminary_verdict(session, step, host, port)
        if preliminary.answer != "yes":
            self.refuse(session, step, endpoint, preliminary)
        self.count_name(session, step, host, endpoint)
        proxy = self._settings.proxies.for_host(scheme, host, port)
        try:
            if not checked:
                check_host(host, language)
            find = resolver.addresses_behind_proxy if proxy else resolver.addresses_of
            addresses = checked or await find(host, port, self._addresses)
            verdict = self.verdict(session, step, host, port, addresses)
            if verdict.answer != "yes":
                self.refuse(session, step, endpoint, verdict)
            if not checked:
                resolver.check_addresses(host, addresses, language)
        except UrlRefused as error:
            is_private = "localhost addresses" in str(error) or "private IP" in str(error)
            reason = f"{endpoint} is no public address; {advice}" if advice and is_private else str(error)
            text = self._report_refusal(
                session, step, endpoint, AuthorizationDecision("no", problem=NODE_REFUSAL_PREFIX + reason)
            )
            raise AddressRefused(text, reason) from None
        except OSError as error:
            self._access_broker.report_access(AccessEvent(session, step, "connect", endpoint, preliminary))
            why = "no answer in time" if isinstance(error, TimeoutError) else "no such host"
            raise HostUnreachable(f"lookup {host}: {why}") from error
        self._access_broker.report_access(AccessEvent(session, step, "connect", endpoint, verdict))
        return EgressRoute(addresses, proxy, verdict)

    async def for_request(self, session: AccessSession, step: str, origin: str) -> list[str]:
        """What the door serves an `http` step: the addresses of `scheme://host:port`; see Way."""
        scheme, _, endpoint = origin.partition("://")
        try:
            host, port = split_endpoint(format_endpoint(*split_endpoint(endpoint)))
        except HostInvalid as error:
            raise StepRefused(f"step {session.name(step)} may not connect to {endpoint}: {error}") from None
        try:
            return (await self.admit(session, step, host, port, scheme)).addresses
        except AddressRefused as error:  # the request has its own words around these
            raise AddressRefused(error.reason, error.reason) from None

    def verdict(
        self, session: AccessSession, step: str, host: str, port: int, addresses: list[str]
    ) -> AuthorizationDecision:
        """What the rules say of each of these addresses; without any it may be public or not. Nobody is told."""
        endpoint, evaluator = (
            format_endpoint_cached(host, port),
            self._access_broker.policy_evaluator(session.tenant),
        )
        for is_public in sorted(set(map(resolver.is_public, addresses))) or (True, False):
            found = self._access_broker.verdict(session, step, "connect", endpoint, is_public=is_public)
            if found.answer != "yes" or evaluator is None:
                return found
        assert evaluator is not None
        barred = (evaluator.denial_for_address(session.name(step), address, port) for address in addresses)
        return next(filter(None, barred), found)

    def _report_refusal(
        self, session: AccessSession, step: str, resource: str, verdict: AuthorizationDecision
    ) -> str:
        self._access_broker.report_access(AccessEvent(session, step, "connect", resource, verdict))
        return refusal_text(session.name(step), "connect", resource, verdict)

    async def _addresses(self, host: str, port: int) -> list[str]:
        until, addresses = self._lookup_cache.get(host, (0.0, []))
        if not addresses or clocks.awake() >= until:
            async with asyncio.timeout(lookup_s):
                addresses = await self._lookup(host, port)
            if len(self._lookup_cache) >= cached_lookups_max:
                self._lookup_cache.clear()
            self._lookup_cache[host] = clocks.awake() + lookup_cache_s, addresses
        return addresses
