"""Starts and stops the components of one node in the right order.

    Start                                            Graceful stop
    1. Lock the data directory.                      1. Stop accepting API connections; end streams.
    2. Load the user's step types.                   2. Stop triggers; transfer leadership.
    3. Load the identity, or found or join.          3. Take no more tasks; the rest finish or move.
    4. Open the stores (live state).                 4. Finish the running requests.
    5. Start the API: alive, not ready (503).        5. Stop the runners and report their tasks.
    6. Start gossip and connect to peers.            6. Flush the stores, so a restart replays nothing.
    7. Open the log and apply its tail.              7. Announce the departure through gossip.
    8. Start the runners and accept tasks.           8. Close the log, peer connections and stores.
    9. Become ready once a leader is known.          9. Release the lock.

A worker has no stores (4) and no log (7), and a witness has no runners (8). `kill -9` at any point loses nothing that
was acknowledged. The order only speeds up the next start and avoids errors for clients. A failed service is restarted.
If the log, the network or the stores fail, the node stops with a `PeerFailed` that names the component.

Steps 4 and 7 are repeated for each further partition (partition_host.py), whose runners start with its first task. The
node is ready when every partition has a leader, or after `READY_WAIT_S` if at least one has.

`_start` implements the left column, and `_drain` the right column up to 7. `NodeLifecycle` closes the rest in reverse
order, which is also all the cleanup that a failed start needs.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import cache, partial
from typing import Final, NamedTuple

from gossip import Address
from node.api.auth.authentication import Authenticator
from node.api.auth.jwt_tokens import JwtVerifier
from node.api.auth.oidc_client import OidcClient
from node.api.dependencies import ApiDependencies
from node.api.tls import check_files, identity_of_certificate
from node.coordinator.payload_validation import check_payload
from node.coordinator.state.store.sqlite import check_library
from node.errors import ThaiyyalError
from node.features.api import Api
from node.identity.identity import load_identity
from node.language.steps.base import StepType
from node.process.assembly import NodeAssembly
from node.process.bootstrap import (
    check_ports,
    establish_identity,
    free_port,
    numeric_address,
    remember_first_region,
    with_stored_site,
)
from node.process.failures import explain_start_failure
from node.process.lifecycle import NodeLifecycle, handle_loop_exception
from node.process.memory import trim_heap_when_idle
from node.process.network import LocalNodeInfo
from node.process.partition_host import PartitionHost
from node.process.readiness import monitor_readiness, why_not_ready, why_offline
from node.process.settings import NodeSettings
from node.process.status import NodeStatusReporter, step_types
from node.supervision.supervisor import FaultTrap
from node.system import clocks
from node.system.addresses import format_address
from node.system.startup import finish_lazy_imports
from node.telemetry.logs import logged_partition
from node.telemetry.measurements import LoopLag
from node.worker.python_steps.module_inventory import StepModule, step_modules
from node.worker.python_steps.user_steps import load_step_types
from raft.files import DirectoryLock

log = logging.getLogger(__name__)

READY_WAIT_S: Final = 5.0
"""The time that `start` waits for a leader. After that, the wait continues in the background."""
STEP_DOWN_S: Final = 3.0
"""The time limit for transferring leadership at shutdown."""
REPORTS_S: Final = 3.0
"""The time limit at shutdown for the leader to acknowledge this node's last outcomes."""
GOSSIP_LEAVE_S: Final = 1.0
"""Timeout for announcing a shutdown over gossip."""
ABORT_S: Final = 0.2
"""The time that running requests get when the node exits without a graceful stop."""
FIRST_TOKEN_S: Final = 3600.0
"""Lifetime of the first admin token. It is short, because the token remains in the terminal's scrollback."""


class _RunningNode(NamedTuple):
    """A node that has started."""

    node: NodeAssembly
    api: Api
    partitions: PartitionHost


class Peer:
    """One node in this process. Call `start`, then wait for a signal or `wait_failed`, then call `stop`."""

    def __init__(self, settings: NodeSettings) -> None:
        self._settings = settings
        self._started_at = clocks.elapsed()
        self._lifecycle = NodeLifecycle()
        self._reason = "starting: starting"
        self._running: _RunningNode | None = None
        self._awaits_leaders = True  # until every partition has a leader, or for `READY_WAIT_S`
        self.address: tuple[str, int] = ("", 0)
        self.cluster_address = ""

    async def start(self) -> None:
        """Start all components. On failure, close them again and raise `PeerFailed`."""
        try:
            await self._start()
        except BaseException as error:
            self._running = None
            await self._lifecycle.aclose()
            explained = explain_start_failure(error, self._settings)
            if explained is None or explained is error:
                raise
            raise explained from error

    async def _start(self) -> None:
        settings, lifecycle = self._settings, self._lifecycle
        directory = settings.data_dir
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        trap = FaultTrap(self._resign_everywhere)
        asyncio.get_running_loop().set_exception_handler(partial(handle_loop_exception, trap))
        lifecycle.callback(DirectoryLock(directory).release)
        settings = self._settings = with_stored_site(settings)
        imported = set(sys.modules)
        user_types = load_step_types(settings.worker.load)
        modules = step_modules(settings.worker.load, imported)
        check_files(settings.access)
        local_node = await self._establish()
        node = NodeAssembly(settings, local_node, user_types, lifecycle)
        network, endpoint = node.links, node.api_endpoint
        lag = LoopLag()
        lifecycle.callback(lag.close)
        api_parts = partial(self._api_parts, user_types, modules, lag)
        api = Api(api_parts(node), node.holding)
        if node.holding is not None:
            node.holding.open(api)
        partitions = PartitionHost(node, api, user_types, api_parts)
        lifecycle.push_async_callback(partitions.close)
        await partitions.create_known()
        lifecycle.push_async_callback(api.close, ABORT_S)
        self.address = await api.start(
            endpoint.on_bound, tls=endpoint.tls.context if endpoint.tls is not None else None
        )
        endpoint.log_console_url()
        self._reason = "starting: looking for the other nodes"
        node.runners.agent.set_api_address(endpoint.external_address(self.cluster_address))
        lifecycle.run("gossip", network.neighbours.run())
        await network.neighbours.started
        if settings.cluster.site.region:
            public_url = next(iter(settings.api.public_urls), "").rstrip("/")
            network.advertise_api(endpoint.external_address(self.cluster_address), public_url)
        if settings.cluster.site.region:
            lifecycle.supervise(
                "region", partial(remember_first_region, settings, node.runners.agent.welcome)
            )
        if node.tracer is not None:
            lifecycle.supervise("traces", node.tracer.run)
        await node.start(lifecycle, self._set_stage)
        self._set_stage("starting the partitions")
        await partitions.start()
        lifecycle.supervise("partition host", partitions.run)
        self._running = _RunningNode(node, api, partitions)
        lifecycle.supervise("event loop", trap.run)
        lifecycle.supervise("memory", trim_heap_when_idle)
        lifecycle.supervise(
            "advice",
            partial(
                monitor_readiness, node, lambda: why_not_ready(node) if self._running is not None else ""
            ),
        )
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(READY_WAIT_S):
                await self._wait_ready()
        self._awaits_leaders = False
        _tune_gc()
        lifecycle.supervise("readiness", partial(self._announce_ready, node))
        await asyncio.sleep(0)

    def _resign_everywhere(self) -> None:
        """Have the leaders' memory rebuilt in all partitions, because a failed callback does not name its own."""
        running = self._running
        for node in () if running is None else (running.node, *running.partitions.nodes):
            if node.voter is not None:
                node.voter.resign()

    def _set_stage(self, stage: str) -> None:
        self._reason = f"starting: {stage}"

    async def _establish(self) -> LocalNodeInfo:
        """Determine this node's identity and cluster address."""
        settings, cluster = self._settings, self._settings.cluster
        check_library()
        await asyncio.to_thread(check_ports, settings)  # before anything is founded, or a token is spent
        _log_data_dir(settings)
        port = cluster.port or free_port(cluster.host)
        host = "127.0.0.1" if cluster.host == "localhost" else cluster.host
        self.cluster_address = format_address(cluster.advertise or host, port)
        self._reason = f"starting: {'joining' if cluster.join else 'creating'} the cluster"
        is_first_start = await asyncio.to_thread(load_identity, settings.data_dir) is None
        identity = await establish_identity(settings, address=self.cluster_address)
        self._reason = "starting: starting"
        bind = Address(await numeric_address(host), port)
        advertised = await numeric_address(cluster.advertise or host)
        return LocalNodeInfo(identity, bind, advertised, self.cluster_address, is_first_start)

    def _api_parts(
        self,
        user_types: Mapping[str, StepType],
        modules: Sequence[StepModule],
        lag: LoopLag,
        node: NodeAssembly,
    ) -> ApiDependencies:
        settings, access = self._settings, self._settings.access
        reporter = NodeStatusReporter(node, lag, started_at=self._started_at)
        jwt = JwtVerifier(access) if access.oidc_issuer is not None else None
        return ApiDependencies(
            engine=node.engine,
            call_leader=node.engine.call_leader,
            watch=node.links.watch,
            partition=node.partition,
            partitions=node.partitions,
            loop_share=node.loop_share,
            region=settings.cluster.site.region,
            authenticator=Authenticator(
                local=node.api_endpoint.credential,
                tokens=node.tokens,
                sessions=node.sessions,
                jwt=jwt,
                certificate=identity_of_certificate if access.client_ca is not None else None,
                open_to_all=access.open,
            ),
            trusted_certificate=node.api_endpoint.trusted_certificate,
            settings=settings.api,
            access=access,
            check=partial(check_payload, user_types=user_types),
            step_types=cache(partial(step_types, user_types)),
            step_modules=modules,
            facts=reporter.status,
            figures=reporter.figures,
            ready=partial(self._why_not_ready, node),
            report_call=node.report_call,
            admin=node.control,
            payloads=node.payloads,
            background=node.background,
            catalog=node.catalog,
            vault=node.vault,
            opening=node.opening,
            level=node.cluster_level,
            tracer=node.tracer,
            policies=node.policy_checker,
            issuer=OidcClient(access, jwt) if jwt is not None and access.oidc_client_id is not None else None,
        )

    # ---- while it runs ----------------------------------------------------------------------------------------

    def not_ready_reason(self) -> str:
        """Return why the node cannot start executions in any partition now, or "" if it can."""
        if self._running is None:
            return self._reason
        reason = self._why_not_ready(self._running.node)
        return reason if reason and all(map(self._why_not_ready, self._running.partitions.nodes)) else ""

    def _why_not_ready(self, node: NodeAssembly) -> str:
        """Return why the node cannot start executions in one partition, or "" if it can."""
        running = self._running
        if running is None:
            return self._reason
        others = running.partitions.nodes if self._awaits_leaders else []
        if others and any(map(why_not_ready, (running.node, *others))):
            return "starting: looking for the leaders of the partitions"
        return why_offline(running.node) or why_not_ready(node)

    async def _wait_ready(self) -> None:
        pause_s = 0.005 if self._settings.cluster.role == "voter" else 0.02
        while self.not_ready_reason():
            if self._lifecycle.has_ended:
                await self.wait_failed()
            await asyncio.sleep(pause_s)

    async def _announce_ready(self, node: NodeAssembly) -> None:
        """Log once that the node is ready. Then wait forever, because background tasks must not return."""
        await self._wait_ready()
        stats = node.voter.coordinator.stats() if node.voter is not None else {}
        log.info(
            "the node is ready",
            extra={
                "event": "node.ready",
                "api": node.api_endpoint.url,
                "cluster": self.cluster_address,
                "node_id": node.links.node_id,
                "role": self._settings.cluster.role,
                **self._settings.cluster.site.to_document(),
                "data_dir": str(self._settings.data_dir),
                "slots": self._settings.slots,
                "executions": stats.get("executions_live", 0),
                "seconds": round(clocks.elapsed() - self._started_at, 3),
            },
        )
        await asyncio.Event().wait()

    async def first_token(self) -> str | None:
        """Create an admin token for all tenants if this node has just founded its cluster, or return None."""
        if self._running is None or self._settings.access.open:
            return None
        voter, tokens = self._running.node.voter, self._running.node.tokens
        if voter is None or not voter.has_founded or tokens is None:
            return None
        voter.has_founded = False
        with contextlib.suppress(ThaiyyalError):  # `access tokens recover` makes one at any time
            return (await tokens.create(name="first admin", tenant="*", role="admin", ttl_s=FIRST_TOKEN_S))[1]
        return None

    async def wait_failed(self) -> None:
        """Wait until the node has left the cluster. Raises `PeerFailed` if an essential task ends first."""
        await self._lifecycle.wait_failed()

    def reload_certificates(self) -> None:
        """Reload the API's certificate files. Certificates between nodes are reloaded automatically."""
        if self._running is not None and self._running.node.api_endpoint.tls is not None:
            self._running.node.api_endpoint.tls.reload()

    # ---- stop -------------------------------------------------------------------------------------------------

    async def stop(self) -> None:
        """Drain the node for at most `stop_timeout_s`, and then close all components."""
        self._reason = "the node is stopping"
        log.info("the node is stopping", extra={"event": "node.stopping"})
        running, self._running = self._running, None
        try:
            async with asyncio.timeout(self._settings.stop_timeout_s):
                if running is not None:
                    await self._drain(running)
        except TimeoutError:
            log.warning(
                "the shutdown timed out and was cut short; no acknowledged data is lost",
                extra={"event": "node.stop_cut_short", "limit": "stop_timeout_s"},
            )
        finally:
            await self._lifecycle.aclose()
        log.info("the node has stopped", extra={"event": "node.stopped"})

    async def _drain(self, running: _RunningNode) -> None:
        """Finish or hand over all work, so that no client is left waiting and nothing has to be redone."""
        running.partitions.freeze()
        nodes = [running.node, *running.partitions.nodes]
        await running.api.stop_listening()
        await _in_all(nodes, self._hand_over)
        await running.api.close()
        await _in_all(nodes, self._finish_tasks)
        await running.node.links.neighbours.leave(GOSSIP_LEAVE_S)

    async def _hand_over(self, node: NodeAssembly) -> None:
        for service in node.own_services.values():
            await service.prepare_stop()
        if node.voter is not None:
            await node.control.membership.step_down(STEP_DOWN_S)
        node.runners.agent.drain(self._settings.drain_s)

    async def _finish_tasks(self, node: NodeAssembly) -> None:
        runners = node.runners
        await runners.pool.close(drain_s=self._settings.drain_s)
        await runners.payloads.drain(REPORTS_S)
        for service in node.own_services.values():
            await service.drain()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(REPORTS_S):
                await runners.agent.wait_all_acknowledged()
        if node.voter is not None and node.voter.log.status().failure is None:
            await node.voter.coordinator.replica.flush()


async def _in_all(nodes: Sequence[NodeAssembly], step: Callable[[NodeAssembly], Awaitable[None]]) -> None:
    """Run a step of the shutdown in all partitions at once. Only an error in `default` ends the shutdown."""

    async def in_partition(node: NodeAssembly) -> None:
        logged_partition.set(node.partition.name)
        try:
            await step(node)
        except Exception:
            log.exception("a partition did not stop cleanly", extra={"event": "partitions.stop_failed"})

    await asyncio.gather(step(nodes[0]), *map(in_partition, nodes[1:]))


def _log_data_dir(settings: NodeSettings) -> None:
    """Log whether the data directory is new, so that an operator notices a start in the wrong one."""
    directory, join = settings.data_dir, settings.cluster.join
    if any((directory / name).exists() for name in ("security", "raft")):
        what = "resuming with the existing data directory"
    elif join:
        what = "the data directory is empty: joining a cluster as a new node"
    else:
        what = "the data directory is empty: creating a new cluster"
    log.info(
        what,
        extra={
            "event": "node.data_dir",
            "data_dir": str(directory.resolve()),
            "join": ", ".join(join) or None,
        },
    )


def _tune_gc() -> None:
    """Exclude the long-lived startup objects from garbage collection, and collect less often.

    Reference counting frees most of a node's many small objects. Full collections of a large heap would cause pauses.
    """
    finish_lazy_imports()
    gc.collect()
    gc.freeze()
    gc.set_threshold(50_000, 20, 50)
