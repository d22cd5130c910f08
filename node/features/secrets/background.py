"""Linked secrets at the door of a node: each is fetched once for an attempt, which waits while its store is away."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol, Self

from node import clocks
from node.cluster.background import Around, Part
from node.errors import ThaiyyalError
from node.features.secrets.fetching import Fetching
from node.features.secrets.outages import Outages
from node.features.secrets.places import Place, place_of
from node.features.secrets.store import (
    SecretDenied,
    SecretMissing,
    SecretUnusable,
    StoreUnavailable,
    picked,
)
from node.rights.steps import StepName
from node.worker.door import Door, Visit
from node.worker.secret_stores import Declared

NOTICE_S: Final = 0.2
"""A longer read is a wait: the leader hears of it, and the attempt's time stands still."""
urgent_s_max: Final = 2.0
"""That an `async def` step holds up the others of its runner by `ctx.secret`."""
_SLOW_S: Final = 1.0  # a read that takes longer had better be made before a step has a runner …
_SLOW_KEPT_S: Final = 60.0  # … for so long
_KNOWN_MAX: Final = 10_000  # steps of which is known what they ask for; secrets that were slow
_NAMES_MAX: Final = 8  # for each of these steps


class Links(Protocol):
    """A node.cluster.vault_keeper.VaultKeeper."""

    def links(self, tenant: str) -> Mapping[str, str]: ...

    async def catch_up(self, tenant: str) -> None: ...


class LinkedSecrets(Part):
    """See node.worker.door.Linked."""

    def __init__(
        self, door: Door, links: Links, stores: Mapping[str, Declared], own: Sequence[str] = ()
    ) -> None:
        self._door = door
        self._links = links.links
        self._catch_up = links.catch_up
        self._fetching = Fetching(door, stores, own)
        self._outages = Outages()
        self._asked: dict[Visit, dict[tuple[str, str], asyncio.Task[Any]]] = {}
        self._habits: dict[StepName, dict[str, None]] = {}
        self._slow_until: dict[tuple[str, str], float] = {}
        door.link(self)

    @classmethod
    def of(cls, node: Around) -> Self:
        return cls(
            node.door, node.vault, node.worker.secret_stores, (str(node.data_dir), *node.worker.hidden)
        )

    async def close(self) -> None:
        await self._fetching.close()

    def has_links(self, tenant: str) -> bool:
        return bool(self._links(tenant))

    def is_linked(self, tenant: str, name: str) -> bool:
        return name in self._links(tenant)

    def stores_of(self, tenant: str) -> dict[str, str]:
        return {name: place.partition(":")[0] for name, place in self._links(tenant).items()}

    def expected(self, visit: Visit) -> list[tuple[str, str]]:
        """What cannot be waited for in a runner at all, and what its steps have asked for before and is away now."""
        links, asked = self._links(visit.tenant), self._asked.get(visit, {})
        found = [each for each in visit.kind.secret_hints if each[1] in links]
        for step in visit.kind.python_steps:
            habits = self._habits.get(visit.name(step), ())
            found += [
                (step, name) for name in habits if name in links and self._is_troubled(visit.tenant, name)
            ]
        return [
            each for each in dict.fromkeys([*found, *asked]) if each not in asked or not asked[each].done()
        ]

    async def secret(self, visit: Visit, step: str, name: str, *, is_urgent: bool = False) -> Any:
        work = self._work_for(visit, step, name)
        began, waiter = clocks.awake(), object()
        is_away = not work.done() and bool(self._trouble(visit.tenant, name))
        patience_s = 0.0 if is_away or self._is_waited_for(visit.tenant, name) else urgent_s_max
        pause_s = NOTICE_S / 10 if is_away else NOTICE_S
        try:
            while not work.done() and not (await asyncio.wait([work], timeout=pause_s))[0]:
                waited_s, trouble = clocks.awake() - began, self._trouble(visit.tenant, name)
                if waited_s > _SLOW_S:
                    _keep(self._slow_until, (visit.tenant, name), clocks.awake() + _SLOW_KEPT_S, _KNOWN_MAX)
                store = self._links(visit.tenant).get(name, "").partition(":")[0]
                text = f"the secret {name}: its store {store} {trouble or 'has not answered yet'}"
                if is_urgent and (trouble or waited_s >= patience_s):
                    advice = "an `async def` step waits for it by `await ctx.asecret(…)`"
                    raise StoreUnavailable(f"{text}; {advice}")
                if visit.is_cancelled and trouble:
                    # This wait has no time limit, so it would block the cancellation.
                    raise StoreUnavailable(f"{text}; the execution is cancelled, so the step stops waiting")
                visit.wait(waiter, text)
                pause_s = NOTICE_S if waited_s < urgent_s_max else _SLOW_S
            return work.result()
        finally:
            visit.wait(waiter, "")

    def _work_for(self, visit: Visit, step: str, name: str) -> asyncio.Task[Any]:
        """The same whenever the attempt asks."""
        is_first = visit not in self._asked
        asked = self._asked.setdefault(visit, {})
        if (step, name) not in asked:
            who = visit.name(step)
            habits = self._habits.get(who, {})
            _keep(habits, name, None, _NAMES_MAX)
            _keep(self._habits, who, habits, _KNOWN_MAX)
            asked[step, name] = asyncio.get_running_loop().create_task(self._fetch(visit, step, name))
        if is_first:
            visit.at_end(lambda: self._end(visit))
        return asked[step, name]

    def _end(self, visit: Visit) -> None:
        for work in self._asked.pop(visit).values():
            if not work.cancel() and not work.cancelled():
                work.exception()  # nobody may have asked for it after all

    async def _fetch(self, visit: Visit, step: str, name: str) -> Any:
        """Whoever waits follows a link that is changed meanwhile."""
        while (link := self._links(visit.tenant).get(name)) is not None:
            place = place_of(link)
            try:
                value = await self._read(visit, step, name, place)
                if value is not None:
                    return picked(value, place.field)
            except (SecretDenied, SecretMissing, SecretUnusable) as error:
                text = f"step {visit.name(step)} does not get the secret {name} from {place}: {error.message}"
                raise type(error)(text) from None
        return await self._door.kept_secret(visit, step, name)

    async def _read(self, visit: Visit, step: str, name: str, place: Place) -> Any:
        """None: the link is another one now."""
        value = self._fetching.remembered(visit.name(step), place)
        if value is not None:
            return value

        def is_wanted() -> bool:
            return self._links(visit.tenant).get(name) == str(place)

        async def read() -> Any:
            if self._outages.text(visit.tenant, place):  # a worker hears of changes with new tasks only
                with contextlib.suppress(ThaiyyalError):
                    await self._catch_up(visit.tenant)
            return await self._fetching.read(visit, step, place) if is_wanted() else None

        return await self._outages.patiently(visit.tenant, place, read, is_wanted)

    def _trouble(self, tenant: str, name: str) -> str:
        link = self._links(tenant).get(name)
        return "" if link is None else self._outages.text(tenant, place_of(link))

    def _is_troubled(self, tenant: str, name: str) -> bool:
        return self._slow_until.get((tenant, name), 0.0) > clocks.awake() or bool(self._trouble(tenant, name))

    def _is_waited_for(self, tenant: str, name: str) -> bool:
        """Has somebody been waiting long for it just now? Then one step after the other would hold up the loop."""
        return self._slow_until.get((tenant, name), 0.0) > clocks.awake() + _SLOW_KEPT_S - 2 * _SLOW_S


def _keep(known: dict[Any, Any], key: object, value: object, count_max: int) -> None:
    """As the newest; the oldest makes room."""
    known.pop(key, None)
    if len(known) >= count_max:
        del known[next(iter(known))]
    known[key] = value
