"""Decides whether a step may connect to a host, and at which IP addresses.

The egress proxy and `http` steps share this decision. The checks run in this order, so that not even a DNS query leaves
the machine for a host that is refused anyway:
- The tenant's policies and then the operator's rules are applied to the name, whatever its addresses may be.
- The name is resolved.
- The tenant's policies are applied again, now that it is known whether the host is public. Then the addresses are
  checked against the tenant's `forbid` policies and the operator's rules.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from functools import cache, lru_cache
from typing import Final, NamedTuple, NoReturn

from node.authorization.evaluator import AuthorizationDecision
from node.authorization.hosts import HostInvalid, format_endpoint, split_endpoint
from node.errors import ThaiyyalError
from node.language.steps.url_rules import UrlRefused, allow_private_addresses, check_host, with_node_option
from node.system import clocks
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
"""The maximum number of distinct hosts per attempt."""
lookups_max: Final = 16
"""The maximum concurrent lookups for steps. They have their own threads, so they never delay the node's."""
lookup_s: Final = 20.0
lookup_cache_s: Final = 5.0
"""The time for which resolved addresses are cached. A lookup costs more than the rest of a connection."""
cached_lookups_max: Final = 1024


format_endpoint_cached: Final = lru_cache(maxsize=4096)(format_endpoint)
"""Cached, because each connection needs it several times. Use only for valid, and thus short, host names."""


class HostUnreachable(ThaiyyalError):
    """The policies allow the connection, but the host could not be reached."""

    code = "unreachable"
    definite = True


class AddressRefused(StepRefused):
    """The tenant's policies allow the connection, but the operator's rules refuse it for `reason`."""

    code = "address_refused"

    def __init__(self, message: str, reason: str) -> None:
        super().__init__(message)
        self.reason = reason


class EgressRoute(NamedTuple):
    """The route to a host: one of its checked addresses, or else the HTTP proxy."""

    addresses: list[str]
    proxy: str  # "": none
    verdict: AuthorizationDecision


@cache
def _threads() -> ThreadPoolExecutor:
    return ThreadPoolExecutor(lookups_max, thread_name_prefix="lookup")


async def lookup_for_steps(host: str, port: int) -> list[str]:
    """Resolve a host name in the thread pool that is reserved for steps."""
    return await resolver.lookup_addresses(host, port, _threads())


class EgressAuthorizer:
    """Authorizes the connections of steps. Hosts must be normalized with `normalize_host`."""

    def __init__(
        self,
        access_broker: AccessBroker,
        settings: WorkerSettings,
        lookup: resolver.AddressLookup = lookup_for_steps,
    ) -> None:
        self._access_broker = access_broker
        self._settings = settings
        self._lookup = lookup
        self._lookup_cache: dict[str, tuple[float, list[str]]] = {}  # name -> (expiry time, addresses)

    def preliminary_verdict(
        self, session: AccessSession, step: str, host: str, port: int
    ) -> AuthorizationDecision:
        """Return the best possible verdict before DNS resolution, without reporting it. A refusal is final."""
        endpoint = format_endpoint_cached(host, port)
        found = self._access_broker.verdict(session, step, "connect", endpoint)
        if found.answer == "yes":
            return found
        if_public = self._access_broker.verdict(session, step, "connect", endpoint, is_public=True)
        return if_public if if_public.answer == "yes" else found

    def count_name(self, session: AccessSession, step: str, host: str, resource: str) -> None:
        """Count a host against the attempt's limit. Raises `StepRefused` if that exceeds `names_max`."""
        if host not in session.hosts and len(session.hosts) >= names_max:
            reason = f"the attempt has already requested {names_max} hosts (limit: names_max={names_max})"
            self.refuse(
                session, step, resource, AuthorizationDecision("no", problem=NODE_REFUSAL_PREFIX + reason)
            )
        session.hosts.add(host)

    def refuse(
        self, session: AccessSession, step: str, resource: str, verdict: AuthorizationDecision
    ) -> NoReturn:
        """Report a refusal to the broker's listeners, and raise `StepRefused`."""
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
        """Authorize a connection, report the verdict, and return the route.

        `scheme` selects the HTTP proxy. `checked` holds the host's addresses if they have already passed the operator's
        rules. Raises `StepRefused` or `HostUnreachable`.
        """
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
            raise AddressRefused(with_node_option(text), with_node_option(reason)) from None
        except OSError as error:
            self._access_broker.report_access(AccessEvent(session, step, "connect", endpoint, preliminary))
            why = "no answer in time" if isinstance(error, TimeoutError) else "no such host"
            raise HostUnreachable(f"lookup {host}: {why}") from error
        self._access_broker.report_access(AccessEvent(session, step, "connect", endpoint, verdict))
        return EgressRoute(addresses, proxy, verdict)

    async def for_request(self, session: AccessSession, step: str, origin: str) -> list[str]:
        """Return the allowed addresses of `scheme://host:port`. The broker calls this for `http` steps."""
        scheme, _, endpoint = origin.partition("://")
        try:
            host, port = split_endpoint(format_endpoint(*split_endpoint(endpoint)))
        except HostInvalid as error:
            raise StepRefused(f"step {session.name(step)} may not connect to {endpoint}: {error}") from None
        try:
            return (await self.admit(session, step, host, port, scheme)).addresses
        except AddressRefused as error:  # The HTTP client adds its own prefix.
            raise AddressRefused(error.reason, error.reason) from None

    def verdict(
        self, session: AccessSession, step: str, host: str, port: int, addresses: list[str]
    ) -> AuthorizationDecision:
        """Return the verdict for all of these addresses, without reporting it.

        Without addresses, the host must be allowed whether it is public or not.
        """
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
