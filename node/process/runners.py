"""The runners of one node: the processes in which steps run, and the agent that answers leaders for them."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Final

from node import clocks
from node.cluster.payloads.pool import PayloadPool
from node.cluster.payloads.service import PayloadService
from node.cluster.replicas import PLAN
from node.cluster.signal_links import LinkSource
from node.cluster.vault_keeper import VaultKeeper
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.levels import LevelUnknown, check_spoken
from node.errors import NotFound
from node.features import schema
from node.process.links import VERSION, Links
from node.process.parts import Parts
from node.process.settings import NodeSettings
from node.process.spans import tell_task
from node.site_file import SiteRefused
from node.telemetry.tracing import Tracer
from node.worker.agent import WorkerAgent
from node.worker.connections.gate import Gate
from node.worker.door import Door
from node.worker.held.holding import Holding
from node.worker.hosts.hosts import Hosts
from node.worker.means import means_of
from node.worker.messages import LogLine
from node.worker.pool import WorkerPool
from node.worker.resizing import follow_load, slot_bounds
from node.worker.secret_stores import hidden_of
from node.worker.session import WorkerInfo
from node.worker.walls.runners import NOT_MEASURED
from workflow.steps.base import StepType

log = logging.getLogger(__name__)

PLAN_WAIT_S: Final = 10.0


class Runners:
    """The agent is there from the beginning; it takes tasks once the processes run."""

    def __init__(
        self,
        settings: NodeSettings,
        links: Links,
        parts: Parts,
        *,
        coordinator: Coordinator | None,
        payloads: PayloadService,
        vault: VaultKeeper,
        door: Door,
        hosts: Hosts,
        user_types: Mapping[str, StepType],
        api_url: Callable[[], str],
        tracer: Tracer | None,
        on_lines: Callable[[list[LogLine]], None],
    ) -> None:
        """`api_url`: for addresses that steps hand out; `on_lines`: of what steps print."""
        self._settings = settings
        self._links = links
        self._parts = parts
        self._coordinator = coordinator
        self._vault = vault
        self._signal_links = LinkSource(vault, api_url)
        masters = settings.master_keys
        self._means = partial(
            means_of, settings.worker, user_types, masters.ids() if masters is not None else ()
        )
        is_witness = settings.cluster.site.is_witness
        holding = Holding(settings.worker, max(settings.slots, settings.slots_max))
        self.agent = agent = WorkerAgent(
            links.tasks,
            WorkerInfo(
                address=links.address,
                api_address="",
                role=settings.cluster.role,
                version=VERSION,
                slots=settings.slots,
                queues=settings.cluster.told_queues(),
                labels=settings.cluster.told_labels(),
                level=schema().level,
                means=None if is_witness else self._means(NOT_MEASURED),
                offer=None if is_witness else holding.offer,
            ),
            on_leader=links.watch.set,
            on_time=coordinator.leader.observe_time if coordinator is not None else None,
            on_level=self._check_level,
            on_vault=vault.changed_at,
            on_vault_meanwhile=self._follow_vault,
            clock=clocks.elapsed,
        )
        agent.on_misplaced = lambda reason: parts.fail(SiteRefused(reason))
        parts.callback(agent.close)
        links.silence.agent = agent
        self.payloads = PayloadPool(payloads, agent.outcomes, vault=vault)
        parts.callback(self.payloads.close)
        door.serve("connect", Gate(door, settings.worker).for_request)
        self.pool = WorkerPool(
            slots=settings.slots or 1,  # a witness's is never started
            settings=replace(
                settings.worker,
                payload_dir=str((settings.data_dir / "payloads").resolve()),
                hidden=(
                    *settings.worker.hidden,
                    *hidden_of(settings.worker.secret_stores.values()),
                    str(settings.data_dir.absolute()),
                ),
            ),
            on_results=self.payloads.take,
            on_heartbeats=agent.heartbeats,
            on_logs=on_lines,
            on_traced=partial(tell_task, tracer) if tracer is not None else None,
            fetch_plan=self._fetch_plan,
            opens=vault,
            door=door,
            hosts=hosts,
            holding=holding,
            is_unruled=vault.holds_nothing,
            links=self._signal_links,
            may_write_until=lambda: agent.may_write_until,
        )
        parts.push_async_callback(self.pool.close)
        self.payloads.use(self.pool)

    async def start(self) -> None:
        """Raises WorkerStartFailed. A witness has none."""
        if self._settings.cluster.site.is_witness:
            return
        if problem := self._vault.problem():
            log.warning(
                "this node cannot open what is sealed", extra={"event": "node.key_missing", "reason": problem}
            )
        measuring = asyncio.create_task(
            self.pool.walls.measure(), name="walls"
        )  # over long before they are ready
        try:
            await self.pool.start()
            await measuring
        finally:
            measuring.cancel()
        self.agent.set_means(self._means(self.pool.walls.why_not))
        self.agent.use(self.payloads, self.pool.busy)
        if self._settings.slots_max > self.pool.slots:
            bounds = slot_bounds(self.pool.slots, self._settings.slots_max)
            self._parts.run("runners", follow_load(self.pool, bounds, self.agent.set_slots))

    def _follow_vault(self, index: int) -> None:
        self._vault.changed_at(index)
        self.payloads.catch_up()

    def _check_level(self, level: int) -> None:
        """The leader's word, heard by a node without a log: those with one find out by it."""
        try:
            check_spoken(level, schema().level)
        except LevelUnknown as error:
            self._parts.fail(error)

    async def _fetch_plan(self, plan: bytes) -> bytes:
        """A definition, when this node can give its steps what they name."""
        definition = await self._definition(plan)
        await self._signal_links.ready_for(definition)
        return definition

    async def _definition(self, plan: bytes) -> bytes:
        """Of the replica here, else of the leader."""
        if self._coordinator is not None:
            with contextlib.suppress(NotFound):
                return await self._coordinator.fetch_plan(plan)
        return await self._links.asker.ask(PLAN, plan, patience_s=PLAN_WAIT_S, repeatable=True)
