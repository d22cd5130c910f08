"""Fetches linked secrets for the access broker, once per attempt. An attempt waits while its store is down."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final, Protocol, Self

from cachetools import FIFOCache

from node.authorization.step_evaluator import StepPrincipal
from node.cluster.background import BackgroundService, NodeContext
from node.errors import ThaiyyalError
from node.features.secrets.fetcher import SecretFetcher
from node.features.secrets.locations import SecretLocation, parse_secret_location
from node.features.secrets.outages import StoreOutageTracker
from node.features.secrets.partitions import OVERVIEW, serve_overview
from node.features.secrets.store import (
    SecretDenied,
    SecretMissing,
    SecretUnusable,
    StoreUnavailable,
    select_field,
)
from node.system import clocks
from node.worker.broker.access_broker import AccessBroker, AccessSession
from node.worker.broker.secret_stores import SecretStoreConfig

NOTICE_S: Final = 0.2
"""A read that takes longer counts as a wait: the leader is notified, and the attempt's timeout is paused."""
urgent_s_max: Final = 2.0
"""The longest time for which `ctx.secret` in an `async def` step may block the other steps of its runner."""
_SLOW_S: Final = 1.0  # a slower secret is prefetched before its step gets a runner
_SLOW_TTL_S: Final = 60.0  # how long a secret counts as slow
_KNOWN_MAX: Final = 10_000  # limits the tracked steps, and the tracked slow secrets
_NAMES_MAX: Final = 8  # secret names tracked for each step


class SecretLinkSource(Protocol):
    """The part of `VaultManager` that provides the links of a tenant's secrets."""

    def links(self, tenant: str) -> Mapping[str, str]: ...

    async def catch_up(self, tenant: str) -> None: ...


class LinkedSecrets(BackgroundService):
    """Provides linked secrets to the access broker. The protocol is in node/worker/broker/access_broker.py."""

    def __init__(
        self,
        access_broker: AccessBroker,
        links: SecretLinkSource,
        stores: Mapping[str, SecretStoreConfig],
        own: Sequence[str] = (),
    ) -> None:
        self._access_broker = access_broker
        self._links = links.links
        self._catch_up = links.catch_up
        self._fetcher = SecretFetcher(access_broker, stores, own)
        self._outages = StoreOutageTracker()
        self._fetches: dict[AccessSession, dict[tuple[str, str], asyncio.Task[Any]]] = {}
        self._past_requests: FIFOCache[StepPrincipal, FIFOCache[str, None]] = FIFOCache(_KNOWN_MAX)
        self._slow_until: FIFOCache[tuple[str, str], float] = FIFOCache(_KNOWN_MAX)
        access_broker.set_linked_secrets(self)

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        node.calls.serve(OVERVIEW, partial(serve_overview, node.vault))
        return cls(
            node.access_broker,
            node.vault,
            node.worker.secret_stores,
            (str(node.data_dir), *node.worker.hidden),
        )

    async def close(self) -> None:
        await self._fetcher.close()

    def has_links(self, tenant: str) -> bool:
        return bool(self._links(tenant))

    def is_linked(self, tenant: str, name: str) -> bool:
        return name in self._links(tenant)

    def stores_of(self, tenant: str) -> dict[str, str]:
        return {name: location.partition(":")[0] for name, location in self._links(tenant).items()}

    def expected(self, visit: AccessSession) -> list[tuple[str, str]]:
        """Return the (step, secret) pairs to fetch before the attempt gets a runner.

        These are the secrets that a runner cannot wait for, and those that the steps used before and whose store is now
        slow or down.
        """
        links, fetches = self._links(visit.tenant), self._fetches.get(visit, {})
        found = [each for each in visit.kind.secret_hints if each[1] in links]
        for step in visit.kind.python_steps:
            past_requests = self._past_requests.get(visit.name(step), ())
            found += [
                (step, name)
                for name in past_requests
                if name in links and self._is_slow_or_down(visit.tenant, name)
            ]
        return [
            each
            for each in dict.fromkeys([*found, *fetches])
            if each not in fetches or not fetches[each].done()
        ]

    async def secret(self, visit: AccessSession, step: str, name: str, *, is_urgent: bool = False) -> Any:
        task = self._fetch_task(visit, step, name)
        started_at, waiter = clocks.awake(), object()
        is_down = not task.done() and bool(self._outage_reason(visit.tenant, name))
        timeout_s = 0.0 if is_down or self._is_waited_for(visit.tenant, name) else urgent_s_max
        pause_s = NOTICE_S / 10 if is_down else NOTICE_S
        try:
            while not task.done() and not (await asyncio.wait([task], timeout=pause_s))[0]:
                waited_s, outage = clocks.awake() - started_at, self._outage_reason(visit.tenant, name)
                if waited_s > _SLOW_S:
                    self._slow_until[visit.tenant, name] = clocks.awake() + _SLOW_TTL_S
                store = self._links(visit.tenant).get(name, "").partition(":")[0]
                text = f"the secret {name}: its store {store} {outage or 'has not answered yet'}"
                if is_urgent and (outage or waited_s >= timeout_s):
                    advice = "in an `async def` step, use `await ctx.asecret(…)` to wait for it"
                    raise StoreUnavailable(f"{text}; {advice}")
                if visit.is_cancelled and outage:
                    # This wait has no time limit, so it would block the cancellation.
                    raise StoreUnavailable(f"{text}; the execution is cancelled, so the step stops waiting")
                visit.wait(waiter, text)
                pause_s = NOTICE_S if waited_s < urgent_s_max else _SLOW_S
            return task.result()
        finally:
            visit.wait(waiter, "")

    def _fetch_task(self, visit: AccessSession, step: str, name: str) -> asyncio.Task[Any]:
        """Return the task that fetches a secret. Repeated requests of one attempt share it."""
        is_first = visit not in self._fetches
        fetches = self._fetches.setdefault(visit, {})
        if (step, name) not in fetches:
            step_name = visit.name(step)
            past_requests = self._past_requests.get(step_name) or FIFOCache(_NAMES_MAX)
            past_requests[name] = None
            self._past_requests[step_name] = past_requests
            fetches[step, name] = asyncio.get_running_loop().create_task(self._fetch(visit, step, name))
        if is_first:
            visit.at_end(lambda: self._end(visit))
        return fetches[step, name]

    def _end(self, visit: AccessSession) -> None:
        for task in self._fetches.pop(visit).values():
            if not task.cancel() and not task.cancelled():
                task.exception()  # mark it as retrieved, in case nobody awaited the task

    async def _fetch(self, visit: AccessSession, step: str, name: str) -> Any:
        """Fetch a secret. If its link changes during the wait, follow the new link."""
        while (link := self._links(visit.tenant).get(name)) is not None:
            location = parse_secret_location(link)
            try:
                value = await self._read(visit, step, name, location)
                if value is not None:
                    return select_field(value, location.field)
            except (SecretDenied, SecretMissing, SecretUnusable) as error:
                text = (
                    f"step {visit.name(step)} does not get the secret {name} from {location}: {error.message}"
                )
                raise type(error)(text) from None
        return await self._access_broker.stored_secret(visit, step, name)

    async def _read(self, visit: AccessSession, step: str, name: str, location: SecretLocation) -> Any:
        """Read the value at a location, or return None if the link has changed."""
        value = self._fetcher.cached(visit.name(step), location)
        if value is not None:
            return value

        def is_wanted() -> bool:
            return self._links(visit.tenant).get(name) == str(location)

        async def read() -> Any:
            # a worker otherwise learns of changes only with new tasks
            if self._outages.reason(visit.tenant, location):
                with contextlib.suppress(ThaiyyalError):
                    await self._catch_up(visit.tenant)
            return await self._fetcher.read(visit, step, location) if is_wanted() else None

        return await self._outages.read_with_retry(visit.tenant, location, read, is_wanted)

    def _outage_reason(self, tenant: str, name: str) -> str:
        link = self._links(tenant).get(name)
        return "" if link is None else self._outages.reason(tenant, parse_secret_location(link))

    def _is_slow_or_down(self, tenant: str, name: str) -> bool:
        return self._slow_until.get((tenant, name), 0.0) > clocks.awake() or bool(
            self._outage_reason(tenant, name)
        )

    def _is_waited_for(self, tenant: str, name: str) -> bool:
        """Return whether a step has just had a long wait for this secret.

        Further steps then do not wait, because each would block the runner's event loop in turn.
        """
        return self._slow_until.get((tenant, name), 0.0) > clocks.awake() + _SLOW_TTL_S - 2 * _SLOW_S
