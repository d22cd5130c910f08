"""Scales several pools of nodes for `cluster autoscale --pool`, each as its own fleet.

Once a second, it reads the demand (`GET /v1/autoscale/work`), computes the size of each pool (pool_sizing.py), and
applies it (autoscaler.py). A pool's node profile comes from its newest node, and is remembered while the pool is empty.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields, replace
from decimal import Decimal
from typing import Any, Final

from cli.queues.autoscaler import Fleet, FleetController, log_action, plan_scaling
from cli.queues.bin_packing import NodeProfile, PoolNode, PoolSupply, WorkDemand
from cli.queues.pool_sizing import PoolSizer, unschedulable_demands
from node.language.policies.resources import KIND_LABEL, amount_text
from node.worker.autoscaling.scaler import ScalingLimits
from thaiyyal.api.cluster import Member
from thaiyyal.client import ApiError, Client, ClientError

PRICE_REFRESH_S: Final = 60.0
"""The interval at which the price list is reloaded."""
_REPORTED_DEMANDS_MAX: Final = 1000
"""The number of unschedulable demands that are remembered as reported, before the set is cleared."""

Json = Mapping[str, Any]


@dataclass(slots=True, kw_only=True)
class ManagedPool:
    """One `--pool` and its fleet.

    `is_described` means that options gave its profile, which takes precedence over that of a departed node.
    """

    name: str
    bounds: ScalingLimits
    fleet: Fleet
    shape: NodeProfile
    is_described: bool = False


class PoolScaler:
    """Keeps each fleet at the size that `PoolSizer` chooses."""

    def __init__(self, kinds: Sequence[ManagedPool], pools: PoolSizer) -> None:
        self._kinds = kinds
        self._pools = pools
        self._controllers = {kind.name: FleetController(kind.fleet) for kind in kinds}
        self._ended: set[str] = set()  # Stopped workers that are still listed as members.
        self._prices: Sequence[Json] = ()
        self._prices_due = float("-inf")
        self._reported_demands: set[str] = set()
        self._last_messages: dict[str, str] = {}  # by subject

    async def poll(self, client: Client, now: float) -> None:
        """Run one scaling round. Errors from the cluster are reported, not raised."""
        try:
            work, members = await asyncio.gather(client.autoscale_work(), client.cluster.members())
        except ClientError as error:
            self._pools.reset_timers()
            self._log_if_changed("answer", f"no response from the cluster, so nothing changes: {error}")
            return
        self._log_if_changed("answer", "")
        await self._read_prices(client, now)
        self._ended.intersection_update([member.id for member in members])
        members = tuple(member for member in members if member.id not in self._ended)
        capacities: dict[str, Json] = {capacity["id"]: capacity for capacity in work["nodes"]}
        mine = {kind.name: self._controllers[kind.name].own_members(client, members) for kind in self._kinds}
        supplies = self._by_price([self._supply(kind, mine[kind.name], capacities) for kind in self._kinds])
        scaled = {worker.id for workers in mine.values() for worker in workers}
        others = [
            _node(capacity)
            for id, capacity in capacities.items()
            if capacity["takes_tasks"] and id not in scaled
        ]
        names = {each.name for each in fields(WorkDemand)}
        needs = [WorkDemand(**{name: need[name] for name in names & need.keys()}) for need in work["needs"]]
        self._decide(now, needs, others, supplies)
        holding = {id for id, capacity in capacities.items() if capacity["held"]}
        for kind in self._kinds:
            try:
                await self._move(client, members, kind, mine[kind.name], holding)
                self._log_if_changed(f"move {kind.name}", "")
            except ClientError as error:
                self._log_if_changed(
                    f"move {kind.name}", f"{kind.name}: scaling failed and will be retried: {error}"
                )

    def _supply(
        self, kind: ManagedPool, mine: Sequence[Member], capacities: Mapping[str, Json]
    ) -> PoolSupply:
        ids = {worker.id for worker in mine}
        alike = [capacity for id, capacity in capacities.items() if id in ids]
        if not alike and not kind.is_described and kind.shape.offer is None:
            alike = [
                capacity
                for capacity in capacities.values()
                if capacity["labels"].get(KIND_LABEL) == kind.name
            ]
            alike = [
                capacity for capacity in alike if kind.shape.region in (None, capacity.get("region", ""))
            ]
        if alike:
            kind.shape = _node(alike[-1]).shape
        nodes = [
            _node(capacity) for id, capacity in capacities.items() if id in ids and capacity["takes_tasks"]
        ]
        return PoolSupply(
            name=kind.name, shape=kind.shape, nodes=nodes, least=kind.bounds.least, most=kind.bounds.most
        )

    def _decide(
        self, now: float, needs: list[WorkDemand], others: list[PoolNode], supplies: list[PoolSupply]
    ) -> None:
        pools = self._pools.pools
        before = {name: (pool.number, pool.is_late) for name, pool in pools.items()}
        self._pools.update(now, needs, others, supplies)
        for supply in supplies:
            pool, (number, was_late) = pools[supply.name], before[supply.name]
            if pool.is_late and not was_late:
                log_action(
                    f"{supply.name}: {len(supply.nodes)} of {number} workers have joined; other pools take the rest"
                )
            if pool.number != number:
                waiting = sum(need.waiting for need in needs if supply.shape.can_run(need))
                log_action(
                    f"{supply.name}: {waiting} waiting tasks fit this pool: {number} -> {pool.number} workers"
                )
        for need in unschedulable_demands(needs, others, supplies):
            text = _need_text(need)
            if text not in self._reported_demands:
                if len(self._reported_demands) >= _REPORTED_DEMANDS_MAX:
                    self._reported_demands.clear()
                self._reported_demands.add(text)
                log_action(f"no pool can run the tasks that wait in {text}, so no worker is started for them")

    async def _move(
        self,
        client: Client,
        members: Sequence[Member],
        kind: ManagedPool,
        mine: list[Member],
        holding: set[str],
    ) -> None:
        """Resize one pool. Workers that someone else drained or paused are left alone, and replaced up to
        the maximum.
        """
        fleet, controller, wanted = (
            kind.fleet,
            self._controllers[kind.name],
            self._pools.pools[kind.name].number,
        )
        serving = [
            each for each in mine if each.id in controller.leaving or not (each.draining or each.paused)
        ]
        away = len(mine) - len(serving)
        unwanted = min(fleet.count - len(mine), fleet.count - away - len(controller.leaving) - wanted)
        if unwanted > 0:
            await fleet.withdraw(client, members, unwanted)
        missing = max(min(fleet.count - len(mine), wanted + len(controller.leaving) - len(serving)), 0)
        actions = plan_scaling(wanted, len(serving) + missing, serving, controller.leaving, holding)
        add = min(len(mine) + missing + actions.add, kind.bounds.most) - fleet.count if actions.add else 0
        await controller.apply(client, members, replace(actions, add=max(add, 0)))
        self._ended.update(await controller.end_drained(client, mine, keeps_others=True))

    async def _read_prices(self, client: Client, now: float) -> None:
        """Reload the prices if they are due. On failure, the previous prices remain."""
        if now < self._prices_due or len(self._kinds) < 2:
            return
        try:
            self._prices = (await client.cost.prices())["nodes"]
        except ApiError as error:
            self._log_if_changed("prices", f"the prices cannot be read: {error}")
        except ClientError:
            return
        self._prices_due = now + PRICE_REFRESH_S

    def _by_price(self, supplies: list[PoolSupply]) -> list[PoolSupply]:
        if len(supplies) < 2:
            return supplies
        today = time.strftime("%Y-%m-%d", time.gmtime())
        found = {each.name: price_of(self._prices, each.shape.labels, today) for each in supplies}
        prices = {name: price for name, price in found.items() if price is not None}
        if unpriced := [name for name in found if name not in prices]:
            self._log_if_changed(
                "order",
                f"no price for {', '.join(unpriced)}, so the pools are used in the given order: {', '.join(found)}",
            )
            return supplies
        supplies = sorted(supplies, key=lambda each: prices[each.name])
        ranking = ", ".join(f"{each.name} ({prices[each.name]:f} an hour)" for each in supplies)
        self._log_if_changed("order", f"the cheapest first: {ranking}")
        return supplies

    def _log_if_changed(self, subject: str, text: str) -> None:
        if text and text != self._last_messages.get(subject):
            log_action(text)
        self._last_messages[subject] = text


def price_of(rows: Sequence[Json], labels: Mapping[str, str], today: str) -> Decimal | None:
    """Return the hourly price of a node with these labels, from the `nodes` rows of the price list.

    Among the matching rows that are in effect, the one with the most labels wins. Ties go to the labels that are listed
    first, and then to the latest `valid_from`.
    """
    fitting = [row for row in rows if row["labels"].items() <= labels.items()]
    order = [row["labels"] for row in fitting]
    in_effect = [row for row in fitting if (row["valid_from"] or "") <= today]
    best = max(
        in_effect,
        key=lambda row: (len(row["labels"]), -order.index(row["labels"]), row["valid_from"] or ""),
        default=None,
    )
    return None if best is None else Decimal(best["per_hour"])


def _node(capacity: Json) -> PoolNode:
    shape = NodeProfile(
        labels=capacity["labels"],
        queues=capacity["queues"],
        slots=capacity["slots"],
        offer=capacity["offer"] or {},
        has_sandbox=capacity["has_walls"],
        region=capacity.get("region", ""),
    )
    return PoolNode(shape, capacity["held"] or {})


def _need_text(need: WorkDemand) -> str:
    """Describe a demand. User-supplied names are sanitized for the terminal."""
    requirements = [f"{name}={value}" for name, value in sorted(need.labels.items())]
    requirements += [amount_text(name, amount) for name, amount in (need.size or {}).items()]
    requirements += ["a node that is not pre-emptible"] * need.is_steady + ["a sandbox"] * need.needs_walls
    requirements += [f"a node with --region {need.region}"] if need.region else []
    text = f"queue {need.queue}" + (f" and needs {', '.join(requirements)}" if requirements else "")
    return "".join(each if each.isprintable() else "?" for each in text)
