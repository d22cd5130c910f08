"""Linked secrets at the door of a node: each is fetched once for an attempt, which waits while its store is away."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol, Self

from node import clocks
from node.authorization.step_evaluator import StepPrincipal
from node.cluster.background import BackgroundService, NodeContext
from node.errors import ThaiyyalError
from node.features.secrets.fetcher import SecretFetcher
from node.features.secrets.locations import SecretLocation, parse_secret_location
from node.features.secrets.outages import StoreOutageTracker
from node.features.secrets.store import (
    SecretDenied,
    SecretMissing,
    SecretUnusable,
    StoreUnavailable,
    select_field,
)
from node.worker.broker.access_broker import AccessBroker, AccessSession
from node.worker.broker.secret_stores import SecretStoreConfig

NOTICE_S: Final = 0.2
"""A longer read is a wait: the leader hears of it, and the attempt's time stands still."""
urgent_s_max: Final = 2.0
"""That an `async def` step holds up the others of its runner by `ctx.secret`."""
_SLOW_S: Final = 1.0  # a read that takes longer had better be made before a step has a runner …
_SLOW_TTL_S: Final = 60.0  # … for so long
_KNOWN_MAX: Final = 10_000  # steps of which is known what they ask for; secrets that were slow
_NAMES_MAX: Final = 8  # for each of these steps


class SecretLinkSource(Protocol):
    """A node.cluster.vault_keeper.VaultKeeper."""

    def links(self, tenant: str) -> Mapping[str, str]: ...

    async def catch_up(self, tenant: str) -> None: ...


class LinkedSecrets(BackgroundService):
    """See node.worker.door.Linked."""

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
        self._past_requests: dict[StepPrincipal, dict[str, None]] = {}
        self._slow_until: dict[tuple[str, str], float] = {}
        access_broker.set_linked_secrets(self)

    @classmethod
    def of(cls, node: NodeContext) -> Self:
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
        """What cannot be waited for in a runner at all, and what its steps have asked for before and is away now."""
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
                    _put_lru(self._slow_until, (visit.tenant, name), clocks.awake() + _SLOW_TTL_S, _KNOWN_MAX)
                store = self._links(visit.tenant).get(name, "").partition(":")[0]
                text = f"the secret {name}: its store {store} {outage or 'has not answered yet'}"
                if is_urgent and (outage or waited_s >= timeout_s):
                    advice = "an `async def` step waits for it by `await ctx.asecret(…)`"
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
        """The same whenever the attempt asks."""
        is_first = visit not in self._fetches
        fetches = self._fetches.setdefault(visit, {})
        if (step, name) not in fetches:
            step_name = visit.name(step)
            past_requests = self._past_requests.get(step_name, {})
            _put_lru(past_requests, name, None, _NAMES_MAX)
            _put_lru(self._past_requests, step_name, past_requests, _KNOWN_MAX)
            fetches[step, name] = asyncio.get_running_loop().create_task(self._fetch(visit, step, name))
        if is_first:
            visit.at_end(lambda: self._end(visit))
        return fetches[step, name]

    def _end(self, visit: AccessSession) -> None:
        for task in self._fetches.pop(visit).values():
            if not task.cancel() and not task.cancelled():
                task.exception()  # nobody may have asked for it after all

    async def _fetch(self, visit: AccessSession, step: str, name: str) -> Any:
        """Whoever waits follows a link that is changed meanwhile."""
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
        """None: the link is another one now."""
        value = self._fetcher.cached(visit.name(step), location)
        if value is not None:
            return value

        def is_wanted() -> bool:
            return self._links(visit.tenant).get(name) == str(location)

        async def read() -> Any:
            if self._outages.reason(visit.tenant, location):  # a worker hears of changes with new tasks only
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
        """Has somebody been waiting long for it just now? Then one step after the other would hold up the loop."""
        return self._slow_until.get((tenant, name), 0.0) > clocks.awake() + _SLOW_TTL_S - 2 * _SLOW_S


def _put_lru(known: dict[Any, Any], key: object, value: object, count_max: int) -> None:
    """As the newest; the oldest makes room."""
    known.pop(key, None)
    if len(known) >= count_max:
        del known[next(iter(known))]
    known[key] = value
