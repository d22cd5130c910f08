"""`autoscale --pool`: several kinds of node, each a fleet of its own.

Once a second: what needs what (`GET /v1/autoscale/work`), how many of each kind should there be (pools.py), and what
has to be done for it (autoscaler.py). What a kind is like is told by its youngest node, and remembered when it has
none.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields, replace
from decimal import Decimal
from typing import Any, Final

from cli.autoscaler import Fleet, Moving, moves, tell
from cli.placing import Need, Node, Shape, Supply
from cli.pools import Pools, unfit
from node.worker.scaling import Bounds
from thaiyyal.client import ApiError, Client, ClientError
from thaiyyal.cluster import Member
from workflow.resources import KIND_LABEL, amount_text

PRICES_S: Final = 60.0
"""Between two looks at the price list."""
_SAID_MAX: Final = 1000
"""Needs of which it is remembered that nobody takes them; then all are forgotten."""

Json = Mapping[str, Any]


@dataclass(slots=True, kw_only=True)
class Kind:
    """One `--pool`. `is_described`: by options, which count for more than a node that has gone."""

    name: str
    bounds: Bounds
    fleet: Fleet
    shape: Shape
    is_described: bool = False


class PoolScaler:
    """Brings the fleets to the numbers that `Pools` decides on."""

    def __init__(self, kinds: Sequence[Kind], pools: Pools) -> None:
        self._kinds = kinds
        self._pools = pools
        self._moving = {kind.name: Moving(kind.fleet) for kind in kinds}
        self._ended: set[str] = set()  # they are members a while longer
        self._prices: Sequence[Json] = ()
        self._prices_due = float("-inf")
        self._said: set[str] = set()
        self._told: dict[str, str] = {}  # by subject

    async def look(self, client: Client, now: float) -> None:
        """One round. Raises nothing that a cluster in trouble may say."""
        try:
            work, members = await asyncio.gather(client.autoscale_work(), client.cluster.members())
        except ClientError as error:
            self._pools.unknown()
            self._tell_anew("answer", f"no answer, so nothing changes: {error}")
            return
        self._tell_anew("answer", "")
        await self._read_prices(client, now)
        self._ended.intersection_update([member.id for member in members])
        members = tuple(member for member in members if member.id not in self._ended)
        rooms: dict[str, Json] = {room["id"]: room for room in work["nodes"]}
        mine = {kind.name: self._moving[kind.name].mine(client, members) for kind in self._kinds}
        supplies = self._by_price([self._supply(kind, mine[kind.name], rooms) for kind in self._kinds])
        scaled = {worker.id for workers in mine.values() for worker in workers}
        others = [_node(room) for id, room in rooms.items() if room["takes_tasks"] and id not in scaled]
        names = {each.name for each in fields(Need)}
        needs = [Need(**{name: need[name] for name in names & need.keys()}) for need in work["needs"]]
        self._decide(now, needs, others, supplies)
        holding = {id for id, room in rooms.items() if room["held"]}
        for kind in self._kinds:
            try:
                await self._move(client, members, kind, mine[kind.name], holding)
                self._tell_anew(f"move {kind.name}", "")
            except ClientError as error:
                self._tell_anew(f"move {kind.name}", f"{kind.name}: not done, and tried again: {error}")

    def _supply(self, kind: Kind, mine: Sequence[Member], rooms: Mapping[str, Json]) -> Supply:
        ids = {worker.id for worker in mine}
        alike = [room for id, room in rooms.items() if id in ids]
        if not alike and not kind.is_described and kind.shape.offer is None:
            alike = [room for room in rooms.values() if room["labels"].get(KIND_LABEL) == kind.name]
            alike = [room for room in alike if kind.shape.region in (None, room.get("region", ""))]
        if alike:
            kind.shape = _node(alike[-1]).shape
        nodes = [_node(room) for id, room in rooms.items() if id in ids and room["takes_tasks"]]
        return Supply(
            name=kind.name, shape=kind.shape, nodes=nodes, least=kind.bounds.least, most=kind.bounds.most
        )

    def _decide(self, now: float, needs: list[Need], others: list[Node], supplies: list[Supply]) -> None:
        pools = self._pools.pools
        before = {name: (pool.number, pool.is_late) for name, pool in pools.items()}
        self._pools.look(now, needs, others, supplies)
        for supply in supplies:
            pool, (number, was_late) = pools[supply.name], before[supply.name]
            if pool.is_late and not was_late:
                tell(
                    f"{supply.name}: {len(supply.nodes)} of {number} workers have come; other pools take the rest"
                )
            if pool.number != number:
                waiting = sum(need.waiting for need in needs if supply.shape.takes(need))
                tell(
                    f"{supply.name}: {waiting} tasks wait that it can take: {number} -> {pool.number} workers"
                )
        for need in unfit(needs, others, supplies):
            text = _need_text(need)
            if text not in self._said:
                if len(self._said) >= _SAID_MAX:
                    self._said.clear()
                self._said.add(text)
                tell(f"no pool can take what waits in {text}; nothing is started for it")

    async def _move(
        self, client: Client, members: Sequence[Member], kind: Kind, mine: list[Member], holding: set[str]
    ) -> None:
        """Whom somebody else has drained or paused is left alone, and replaced as far as the pool's bound allows."""
        fleet, moving, wanted = kind.fleet, self._moving[kind.name], self._pools.pools[kind.name].number
        serving = [each for each in mine if each.id in moving.leaving or not (each.draining or each.paused)]
        away = len(mine) - len(serving)
        unwanted = min(fleet.count - len(mine), fleet.count - away - len(moving.leaving) - wanted)
        if unwanted > 0:
            await fleet.withdraw(client, members, unwanted)
        missing = max(min(fleet.count - len(mine), wanted + len(moving.leaving) - len(serving)), 0)
        todo = moves(wanted, len(serving) + missing, serving, moving.leaving, holding)
        add = min(len(mine) + missing + todo.add, kind.bounds.most) - fleet.count if todo.add else 0
        await moving.move(client, members, replace(todo, add=max(add, 0)))
        self._ended.update(await moving.end_drained(client, mine, keeps_others=True))

    async def _read_prices(self, client: Client, now: float) -> None:
        """Without an answer those stay that were read last."""
        if now < self._prices_due or len(self._kinds) < 2:
            return
        try:
            self._prices = (await client.cost.prices())["nodes"]
        except ApiError as error:
            self._tell_anew("prices", f"the prices cannot be read: {error}")
        except ClientError:
            return
        self._prices_due = now + PRICES_S

    def _by_price(self, supplies: list[Supply]) -> list[Supply]:
        if len(supplies) < 2:
            return supplies
        today = time.strftime("%Y-%m-%d", time.gmtime())
        found = {each.name: price_of(self._prices, each.shape.labels, today) for each in supplies}
        prices = {name: price for name, price in found.items() if price is not None}
        if unpriced := [name for name in found if name not in prices]:
            self._tell_anew(
                "order", f"no price for {', '.join(unpriced)}, so in the order given: {', '.join(found)}"
            )
            return supplies
        supplies = sorted(supplies, key=lambda each: prices[each.name])
        told = ", ".join(f"{each.name} ({prices[each.name]:f} an hour)" for each in supplies)
        self._tell_anew("order", f"the cheapest first: {told}")
        return supplies

    def _tell_anew(self, subject: str, text: str) -> None:
        if text and text != self._told.get(subject):
            tell(text)
        self._told[subject] = text


def price_of(rows: Sequence[Json], labels: Mapping[str, str], today: str) -> Decimal | None:
    """Of an hour, by the `nodes` of the price list: of the rows that fit and have begun, the one with the most labels;
    of as many, those that the list names first; of these the latest."""
    fitting = [row for row in rows if row["labels"].items() <= labels.items()]
    order = [row["labels"] for row in fitting]
    begun = [row for row in fitting if (row["valid_from"] or "") <= today]
    best = max(
        begun,
        key=lambda row: (len(row["labels"]), -order.index(row["labels"]), row["valid_from"] or ""),
        default=None,
    )
    return None if best is None else Decimal(best["per_hour"])


def _node(room: Json) -> Node:
    shape = Shape(
        labels=room["labels"],
        queues=room["queues"],
        slots=room["slots"],
        offer=room["offer"] or {},
        has_walls=room["has_walls"],
        region=room.get("region", ""),
    )
    return Node(shape, room["held"] or {})


def _need_text(need: Need) -> str:
    """Names are of users, and go to a terminal."""
    asked = [f"{name}={value}" for name, value in sorted(need.labels.items())]
    asked += [amount_text(name, amount) for name, amount in (need.size or {}).items()]
    asked += ["a node that is not pre-emptible"] * need.is_steady + ["walls"] * need.needs_walls
    asked += [f"a node with --region {need.region}"] if need.region else []
    text = f"queue {need.queue}" + (f" and needs {', '.join(asked)}" if asked else "")
    return "".join(each if each.isprintable() else "?" for each in text)
