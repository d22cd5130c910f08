"""The engine of one node: implements `Engine` on top of a replica and its `Leader`.

Requests are validated and become commands, and their responses are produced when those are applied. This module has the
lifecycle and the shared helpers. Most methods are functions in `leader/`, which are bound at the end of the class.
"""

from __future__ import annotations

import asyncio
import builtins
import logging
import random
from collections.abc import Awaitable, Callable
from itertools import islice
from pathlib import Path
from typing import Any, Final, Protocol, TypeVar

from node.beat import until_beat
from node.caller import Caller, current_caller, resolve_actor
from node.clocks import RECHECK_S
from node.coordinator.change_feed import FeedPiece
from node.coordinator.clock import Clock, ClusterClock, SystemClock
from node.coordinator.definition_cache import CompileFunction, DefinitionCache
from node.coordinator.engine import ExecutionView
from node.coordinator.leader import cluster_admin
from node.coordinator.leader.admission import starts as starting
from node.coordinator.leader.admission.deferred_starts import DeferredStarts
from node.coordinator.leader.leader import Leader
from node.coordinator.leader.operations.child_continuation import ChildContinuation
from node.coordinator.leader.operations.handler import OperationHandler
from node.coordinator.leader.operations.signals import SignalHandler, StepLocation
from node.coordinator.leader.pending_call import PendingCall, refusal_error
from node.coordinator.leader.proposer import ProposalLog, to_client_error
from node.coordinator.leader.reads import execution_reads as reading
from node.coordinator.leader.reads import history_transfer as history_serving
from node.coordinator.leader.reads.views import status_of
from node.coordinator.leader.scheduling.scheduler import key_of
from node.coordinator.leader.security import disk_scrub, retention_exemptions
from node.coordinator.leader.security.authorizer import Authorizer
from node.coordinator.leader.versions import registry
from node.coordinator.operations import InPlaceOperation
from node.coordinator.replica import Replica
from node.coordinator.run import commands as c
from node.coordinator.settings import Settings
from node.coordinator.state.effects import CommandRefused, Effects
from node.coordinator.state.feature_levels import level_not_reached_error
from node.coordinator.state.resources.payloads import DROPPED_PER_COMMAND_MAX, PayloadTable, PayloadView
from node.coordinator.state.schema import Schema
from node.coordinator.state.state import (
    AttemptKey,
    Execution,
    State,
    executions_without_next_step,
    has_next_step,
)
from node.coordinator.state.store.history_copy import FetchRecord, HistoryCopier
from node.coordinator.state.store.stores import RunBlocking, Stores
from node.errors import Conflict, NotFound, NotLeader, Overloaded, ThaiyyalError, Unavailable
from node.execution_duration import duration_s
from node.feature_levels import EXTENDED_FIELDS_LEVEL
from node.identity.chain_signatures import ChainSigner
from node.values.references import HASH_BYTES, PayloadManifest
from raft.driver import LeaderReady
from raft.errors import RaftError

log = logging.getLogger(__name__)

T = TypeVar("T")

_SWEEP_SLICE: Final = 2000  # Executions checked per event loop iteration, in about 3 ms.
_PAYLOAD_SCAN_SLICE: Final = 20_000  # Unreferenced payloads checked at once, in about 3 ms.


class RaftLog(ProposalLog, Protocol):
    """The part of `raft.Raft` that the coordinator uses."""

    async def read_barrier(self) -> int:
        """Wait until this node has applied everything that was acknowledged before the call."""
        ...

    async def scrub(self, make_durable: Callable[[], Awaitable[None]], *, wait_s: float) -> None:
        """Drop all applied entries and all earlier snapshots."""
        ...


class Coordinator:
    """Owns a node's engine, and implements `node.coordinator.engine.Engine`. Raft drives its `replica`.

    To start it, pass `replica` and `on_raft_event` to `Raft.open`, call `attach_log(raft)`, run `serve()` in a task,
    and attach the workers. To stop it, stop the API, cancel `serve()`, close Raft, and then call `close()`.
    """

    def __init__(
        self,
        directory: Path,
        *,
        compile_payload: CompileFunction,
        schema: Schema,
        settings: Settings | None = None,
        clock: Clock | None = None,
        rng: random.Random | None = None,
        run_blocking: RunBlocking | None = None,
    ) -> None:
        """Open the stores and load the state. Needs a running event loop. Raises sqlite3.Error or StoreDamaged."""
        self.directory = directory
        self.settings = settings or Settings()
        self.clock = clock or SystemClock()
        self.cluster_clock = ClusterClock(self.clock)
        self._loop = asyncio.get_running_loop()
        self.stores = Stores(directory, self.settings, run_blocking=run_blocking, schema=schema)
        self.replica = Replica(self.stores, self.cluster_clock, self.settings, schema)
        self.replica.on_applied = self._on_applied
        self.replica.on_restored = self._on_restored
        self._restores = 0
        self._copier: HistoryCopier | None = None
        self.fetch_record: FetchRecord | None = None
        self.fetch_changes: Callable[[int, int], Awaitable[FeedPiece | None]] | None = None
        """Calls `ChangeFeed.piece` on another voter whose feed reaches further back."""
        self._membership_seen = self.replica.state.membership.revision
        self.on_members: Callable[[], None] = _ignore_change
        """Called on the event loop soon after `members()` or `removed_members()` have changed."""
        self._payloads_seen = self.replica.state.payloads.revision
        self._payload_cursor = 0
        self._packages_seen = 0
        self.on_packages: Callable[[], None] = _ignore_change
        """Called immediately when a command has changed the package table."""
        self.on_payloads: Callable[[bool], None] = _ignore_payload_change
        """Called on the event loop soon after the payload table has changed, with True if it was replaced."""
        self.payloads_complete: Callable[[], bool] = _nothing_missing
        """Returns whether this node has the chunks of every stored payload."""
        self.payloads_awaited_s: Callable[[], float] = float
        """Returns how long this node has known of a payload that it still lacks, in a multi-region cluster."""
        self.segments_complete: Callable[[], bool] = _nothing_missing
        """Returns whether this node has all unarchived audit log segments that it is meant to retain."""
        self.on_traced_end: Callable[[Execution], None] | None = None
        """Called on the leader when a traced execution ends."""
        self.signer: Callable[[], ChainSigner] | None = None
        """Returns the signer for exports of the audit log and of histories."""
        self._rng = rng or random.SystemRandom()
        self._leader = Leader(self.replica, self.clock, self.cluster_clock, self.settings, self._rng)
        self._definitions = DefinitionCache(
            compile_payload,
            count_max=self.settings.compiled_max,
            bytes_max=self.settings.compiled_bytes_max,
            inline_bytes_max=self.settings.compile_inline_bytes_max,
            thread=run_blocking is None,
            packages=lambda: self.replica.state.packages.catalog,
        )
        self._operations = OperationHandler(self)
        self._child_continuation = ChildContinuation(self)
        self._leader.on_leadership_change.append(self._child_continuation.on_leadership_change)
        self.authorizer = Authorizer(lambda: self.replica.state, self.clock, self.cluster_clock)
        self._leader.eta.has_rules = self.authorizer.has_rules_or_grants
        self.deferred_starts = DeferredStarts(
            lambda: self.replica.state,
            self.authorizer,
            self._leader.proposer.submit,
            self.clock,
            self.cluster_clock,
        )
        self._leader.proposer.on_caller = self.deferred_starts.remember
        self._leader.reports.child_error = self.deferred_starts.step_error
        self.signals = SignalHandler(self)
        """Handles signals and approval decisions."""
        self._log: RaftLog | None = None
        self.may_lead = True
        """False on a witness, which proposes, dispatches and decides nothing even if it is elected."""
        self._leader_ready = False
        self._leading = asyncio.Event()
        self._closing = False
        self._scrubbing = asyncio.Lock()
        self.scrub_callbacks: builtins.list[Callable[[], Awaitable[None]]] = []
        """Callbacks that scrub the files of features. `scrub` runs them once the stores are up to date."""
        self.close_callbacks: builtins.list[Callable[[], Awaitable[None]]] = []
        """Callbacks that release the resources of features. `close` runs them before it closes the stores."""
        self._singletons: dict[object, Any] = {}
        self._watchers: dict[str, list[tuple[PendingCall, int]]] = {}
        self._followers: dict[str, list[asyncio.Event]] = {}
        self._waiting_clients = 0
        self._counts: dict[str, int] = {
            "accepted": 0,
            "deduplicated": 0,
            "refused": 0,
            "completed": 0,
            "failed": 0,
            "cancelled": 0,
        }
        self._without_next_step = 0
        self._found_without_next_step = 0  # The count of the current sweep.
        self._suspects: set[AttemptKey] = set()  # Attempts that this sweep has found orphaned.
        self._suspects_before: set[AttemptKey] = set()
        self._rescued = 0

    # ---- Lifecycle -----------------------------------------------------------------------------------------

    def attach_log(self, journal: RaftLog) -> None:
        """Attach the log that drives the replica."""
        self._log = journal
        if self._leader_ready:
            self._start_leading()

    def on_raft_event(self, event: object) -> None:
        """Start or stop leading in response to a Raft event."""
        if isinstance(event, LeaderReady):
            self._leader_ready = True
            if self._log is not None:
                self._loop.call_soon(self._start_leading)
            return
        role = getattr(event, "role", None)
        if role is None:
            return
        if role.value != "leader":
            self._leader_ready = False
            self._loop.call_soon(self._stop_leading)

    def _start_leading(self) -> None:
        if self._leader_ready and self._log is not None and self.may_lead and not self._closing:
            self._leader.lead(self._log)
            self._leading.set()

    def _stop_leading(self) -> None:
        if self._leader.is_leading and not self._leader_ready:
            self._leading.clear()
            self._leader.follow()

    async def wait_leading(self) -> None:
        """Wait until this node leads."""
        await self._leading.wait()

    async def serve(self) -> None:
        """Run flushes, cleanup and self-checks until cancelled. An error here stops the node."""
        async with asyncio.TaskGroup() as background:
            background.create_task(self.replica.run_flushes(), name="coordinator.flushes")
            background.create_task(self._sweep(), name="coordinator.sweep")
            if self._copier is not None:
                background.create_task(self._copier.run(), name="coordinator.history_copy")

    async def _sweep(self) -> None:
        """Check a slice of the live executions every second, and drop idle definitions every minute or when many are
        new.
        """
        ids: builtins.list[str] = []
        for second in range(1 << 62):
            await until_beat(RECHECK_S)
            self._leader.leadership.detect_suspend(self._leader.timers.recheck)
            if second % 60 == 59 or self._leader.definition_cleaner.has_many_new_definitions():
                self._leader.definition_cleaner.drop_idle_definitions()
            if not ids:
                self._without_next_step = self._found_without_next_step
                self._found_without_next_step = 0
                self._leader.dispatcher.metrics.end_round()
                self._suspects, self._suspects_before = set(), self._suspects
                ids = builtins.list(self.replica.state.executions)
            self._check_executions([ids.pop() for _ in range(min(len(ids), _SWEEP_SLICE))])

    def _check_executions(self, ids: builtins.list[str]) -> None:
        """Check that each execution has a next step, both in the state and on the leader.

        An attempt that is orphaned in two consecutive sweeps indicates a bug. It is counted and recovered.
        """
        in_transit = self._leader.recovery.attempts_in_transit()
        for id in ids:
            x = self.replica.state.executions.get(id)
            if x is None:
                continue
            if not has_next_step(x):
                self._found_without_next_step += 1
                self._without_next_step = max(self._without_next_step, self._found_without_next_step)
                log.error(
                    "an execution has no next step",
                    extra={"event": "coordinator.stuck", "execution_id": id},
                )
            if not self._leader.is_leading:
                continue
            self._leader.dispatcher.metrics.record_status(status_of(x, self._is_running))
            for ready in self._leader.recovery.orphaned_attempts(x, in_transit):
                key = key_of(ready)
                if key not in self._suspects_before:
                    self._suspects.add(key)
                    continue
                self._rescued += 1
                log.error(
                    "nobody had an attempt that should run; it is taken up again",
                    extra={"event": "coordinator.adrift", "execution_id": id, "attempt": key[3]},
                )
                self._leader.recovery.rescue(ready)

    async def flush(self) -> None:
        """Bring the stores up to date, so that a restart has nothing to replay."""
        await self.replica.flush()

    async def close(self) -> None:
        """Release all resources. Call this after closing Raft and ending `serve()`. Unflushed changes are
        in the log.
        """
        self._closing = True
        self._leader.follow()
        error = Unavailable("the node is stopping")
        for watchers in list(self._watchers.values()):
            for call, slot in watchers:
                call.fail(slot, error)
        self._watchers.clear()
        for followers in self._followers.values():
            for wake in followers:
                wake.set()
        self._definitions.close()
        for close in self.close_callbacks:
            await close()
        await self.stores.close()

    def singleton(self, kind: Callable[[Coordinator], T]) -> T:
        """Return this coordinator's only instance of a feature's class. The first call creates it with `kind(self)`.

        A feature stores the in-memory state that its queries and its background service share in such an object.
        """
        if kind not in self._singletons:
            self._singletons[kind] = kind(self)
        found: T = self._singletons[kind]
        return found

    @property
    def leader(self) -> Leader:
        """This replica's leader runtime, to which workers attach and report."""
        return self._leader

    @property
    def is_leading(self) -> bool:
        """Whether this node is the active leader."""
        return self._leader.is_leading

    async def fetch_plan(self, plan: bytes) -> bytes:
        """Return a plan's canonical definition, for runners. Raises NotFound."""
        definition = self.replica.state.definitions.get(plan)
        if definition is not None:
            return definition.payload
        payload = await self.stores.read_history(lambda history: history.payload(plan))
        if payload is None:
            raise NotFound(f"no definition has the hash {plan.hex()}")
        return payload

    # ---- Payloads ------------------------------------------------------------------------------------------

    async def pin_payload(self, manifest: PayloadManifest, keep_s: float) -> PayloadView:
        """Pin a payload, so that voters may store its chunks. Raises TooLarge, StorageFull, NotLeader and others."""
        chunks = b"".join(manifest.chunks)
        pinned: PayloadView = await self.propose(
            c.PinPayload(manifest.size, manifest.head, chunks, keep_s, manifest.tenant), size=len(chunks)
        )
        return pinned

    async def payload_stored(self, name: bytes, keep_s: float) -> PayloadView:
        """Record that a majority of the voters has the payload. Raises NotFound if its pin has expired."""
        stored: PayloadView = await self.propose(c.PayloadStored(name, keep_s))
        return stored

    def drop_expired_payloads(self) -> None:
        """Propose to delete expired payloads that nothing refers to."""
        if not self._leader.is_leading:
            return
        table = self.replica.state.payloads
        after = self._payload_cursor if self._payload_cursor < len(table.idle) else 0
        self._payload_cursor = after + _PAYLOAD_SCAN_SLICE
        expired = table.expired(self.cluster_clock.now(), after=after, count=_PAYLOAD_SCAN_SLICE)
        names = list(islice(self.state.unheld_payloads(expired), DROPPED_PER_COMMAND_MAX))
        if names:
            self._leader.proposer.submit(c.DropPayloads(names), size=HASH_BYTES * len(names))

    @property
    def state(self) -> State:
        """This replica's state. Do not modify it, and read this property again after each `await`."""
        return self.replica.state

    @property
    def payloads(self) -> PayloadTable:
        """This replica's payload table. Do not modify it, and read this property again after each `await`."""
        return self.replica.state.payloads

    # ---- Applied batches -----------------------------------------------------------------------------------

    def _on_applied(self, batch: c.Batch[Any], fx: Effects) -> None:
        self._leader.on_applied(batch, fx)
        if fx.ended_children and self._leader.is_leading:
            self._child_continuation.add(fx.ended_children)
        if self.replica.state.payloads.revision != self._payloads_seen:
            self._payloads_seen = self.replica.state.payloads.revision
            self._loop.call_soon(self._notify_payloads)
        if self.replica.state.packages.changes != self._packages_seen:
            self._packages_seen = self.replica.state.packages.changes
            self.on_packages()
        if self.replica.state.membership.revision != self._membership_seen:
            self._membership_seen = self.replica.state.membership.revision
            self._loop.call_soon(self._notify_members)
        if self._followers:
            for x in fx.touched:
                for wake in self._followers.get(x.id, ()):
                    wake.set()
        watchers = self._watchers
        counts = self._counts
        leading = self._leader.is_leading  # So that replaying the log counts nothing twice.
        for finished in fx.finished:
            x = finished.execution
            if leading:
                counts[x.status] = counts.get(x.status, 0) + 1
                self._leader.dispatcher.metrics.executions.observe(duration_s(x.created_at, x.finished_at))
                if x.trace and self.on_traced_end is not None:
                    self.on_traced_end(x)
            if x.id in watchers:
                for call, slot in watchers.pop(x.id):
                    call.on_execution_ended(slot)

    def _notify_payloads(self) -> None:
        self.on_payloads(False)

    def _notify_members(self) -> None:
        self.on_members()

    def _on_restored(self) -> None:
        """Handle `Replica.on_restored`. This is called from another thread."""
        self._loop.call_soon_threadsafe(self._after_restore)

    def _after_restore(self) -> None:
        """Wake everything that refers to the old state, after a snapshot has replaced it."""
        if self._closing:
            return
        self._restores += 1
        self._membership_seen = self.replica.state.membership.revision
        if self._copier is not None:
            self._copier.wake()
        for watchers in builtins.list(self._watchers.values()):
            for call, slot in watchers:
                # The response shows the execution as it was before the snapshot.
                call.on_execution_ended(slot)
        self._watchers.clear()
        for followers in self._followers.values():
            for wake in followers:
                wake.set()
        self._notify_members()
        self._payloads_seen = self.replica.state.payloads.revision
        self.on_payloads(True)

    def _watch(self, execution_id: str, call: PendingCall, slot: int) -> None:
        self._watchers.setdefault(execution_id, []).append((call, slot))

    def _unwatch(self, call: PendingCall) -> None:
        for accepted in call.accepted.values():
            watchers = self._watchers.get(accepted.id)
            if watchers is not None:
                watchers[:] = [watcher for watcher in watchers if watcher[0] is not call]
                if not watchers:
                    del self._watchers[accepted.id]

    async def _wait(self, call: PendingCall, wait_s: float) -> None:
        """Wait for the call's results and, for up to `wait_s`, for its executions to end."""
        if call.remaining == 0:
            return
        if wait_s <= 0:
            await call.future
            return
        if self._waiting_clients >= self.settings.waiters_max:
            raise Overloaded(
                f"{self._waiting_clients} clients wait for results; ask again without waiting",
                limit="waiters_max",
            )
        self._waiting_clients += 1

        def on_timeout() -> None:
            self._unwatch(call)
            call.stop_waiting()

        handle = self._loop.call_later(min(wait_s, self.settings.wait_s_max), on_timeout)
        try:
            await call.future
        finally:
            handle.cancel()
            self._waiting_clients -= 1
            if call.remaining:  # The client has disconnected.
                self._unwatch(call)
                call.stop_waiting()

    # ---- Starts --------------------------------------------------------------------------------------------

    def _start_refusal(self, tenant: str) -> ThaiyyalError | None:
        """Return the error that currently rejects a start of this tenant, if any."""
        leader = self._leader
        if not leader.is_leading:
            if self._closing:
                return Unavailable("the node is stopping; nothing was accepted")
            return NotLeader("this node does not lead; nothing was accepted")
        if self.storage_problem is not None:
            return leader.proposer.disk_full_error(
                f"the store cannot be written ({self.storage_problem}); free some space"
            )
        return leader.admission.start_refusal(self.replica.state, tenant, self.stores.unwritten)

    # ---- Reads ---------------------------------------------------------------------------------------------

    async def read_barrier(self, *, stale: bool = False) -> None:
        """Wait until reads reflect all acknowledged writes, unless `stale` is set. Raises NotLeader or Unavailable."""
        if stale:
            return
        if self._log is None or self._closing:
            raise Unavailable("the engine is starting or stopping")
        try:
            await self._log.read_barrier()
        except RaftError as error:
            raise to_client_error(error) from error

    def _is_running(self, key: AttemptKey) -> bool:
        if self._leader.is_leading:
            return self._leader.scheduler.is_running(key)
        is_running = reading.running_per_leader.get()
        return is_running is not None and is_running(key)

    @property
    def storage_problem(self) -> str | None:
        """The reason why this node's stores cannot be written, such as a full disk, or None."""
        return self.stores.problem

    @property
    def has_keys(self) -> bool:
        """Whether this node's disk may hold keys of classified data."""
        return self.replica.state.vault.has_class_keys

    def set_relief(self, relief_s: Callable[[], float | None]) -> None:
        """Set the function that tells how soon another voter takes over if this disk is full. See
        `Proposer.relief_s`.
        """
        self._leader.proposer.relief_s = relief_s

    def set_wall(self, wall: Callable[[], float]) -> None:
        """Use the voters' combined clock instead of the local one. It returns Unix seconds, or -inf while unknown."""
        self._leader.timers.wall = wall

    def consensus_wall_time(self) -> float:
        """Return the wall time by which the leader evaluates dates, in Unix seconds.

        It combines the voters' clocks, so one wrong clock cannot make anything fire early. It may jump in either
        direction. For about a second after a leader change, this returns the local clock, and no date timer fires.
        """
        wall = self._leader.timers.wall()
        return wall if wall > 0.0 else self.clock.wall()

    # ---- History of other nodes ----------------------------------------------------------------------------

    @property
    def history_complete(self) -> bool:
        """Whether history.db has all ended executions and audit records that are within retention.

        This is durable. Once true, it stays true until a snapshot is installed.
        """
        return self.stores.is_complete

    # ---- Commands ------------------------------------------------------------------------------------------

    def check_level(self, required: int) -> None:
        """Raise Conflict or Unavailable if, as far as this node knows, the cluster is below this feature level."""
        if required > self.cluster_level():
            raise level_not_reached_error(required, self.replica.state.membership.members.values())

    async def propose(
        self,
        command: c.Command,
        *,
        size: int = 0,
        first: c.Command | None = None,
        caller: Caller | None = None,
    ) -> Any:
        """Propose one command and return its result. A rejection is raised as an error.

        `caller` defaults to the caller of the current task.
        """
        self.check_level(command.feature_level)
        call = PendingCall(1, self._loop, waits=False, watch=None)
        self._leader.proposer.submit(
            command, size=size, first=first, waiter=call, caller=caller or current_caller()
        )
        await call.future
        answer = call.results[0]
        if isinstance(answer, ThaiyyalError | CommandRefused):
            raise refusal_error(answer, current_caller())
        return answer

    def caller_names(self, claimed: str) -> tuple[str, str]:
        """Return a command's (`by`, `claimed_by`): the caller's login, and the name that they claim."""
        by, claimed = resolve_actor(claimed)
        return by, claimed if self.cluster_level() >= EXTENDED_FIELDS_LEVEL else ""

    async def cancel(self, execution_id: str, *, reason: str = "") -> ExecutionView:
        """Cancel an execution, durably on return. Raises NotFound, or Conflict if it has already ended."""
        self._live(execution_id)
        try:
            x = await self.propose(c.Cancel(execution_id, reason[:1000]), size=len(reason))
        except NotFound:
            ended, _ = await self._ended(execution_id)
            raise Conflict(f"execution {execution_id} is {ended.status} already") from None
        return self._view(x)

    async def operate(
        self, execution_id: str, operation: InPlaceOperation, *, key: str = ""
    ) -> ExecutionView:
        """Apply an operation, durably on return. Repeating it with the same key has no effect.

        Raises NotFound, Overloaded, or Conflict with a suggestion of what would work.
        """
        if self._live(execution_id) is None:
            await self._ended(execution_id)  # Raises NotFound unless the caller can see it.
        return await self._operations.execute(execution_id, operation, key)

    async def signal(
        self,
        execution_id: str,
        name: str,
        payload: bytes,
        *,
        key: str | None = None,
        at: StepLocation | None = None,
        require_path: bool = False,
    ) -> ExecutionView:
        """Send a signal, subject to admission control. See `SignalHandler.send`."""
        self._live(execution_id)
        refusal = self._leader.admission.signal_refusal(self.replica.state)
        if refusal is not None and self._leader.is_leading:
            raise refusal
        return await self.signals.send(execution_id, name, payload, key, at, require_path=require_path)

    # ---- Statistics ----------------------------------------------------------------------------------------

    def stats(self) -> dict[str, Any]:
        """Return this node's counters and gauges. See `Engine`."""
        state = self.replica.state
        leader = self._leader
        scheduler = leader.scheduler
        return {
            "leading": leader.is_leading,
            "applied_index": self.replica.applied_index,
            "cluster_time": state.now,
            "executions_live": len(state.executions),
            "executions_without_next_step": self._without_next_step,
            "attempts_rescued_total": self._rescued,
            "executions_accepted_total": state.accepted,
            "executions_ended_here": dict(self._counts),
            "state_bytes": state.held,
            "admission": leader.admission.stats(state),
            "definitions": len(state.definitions),
            "definitions_compiled": len(self._definitions),
            "workflows": len(state.workflows),
            "dedupe_keys": len(state.dedupe),
            "cache_keys": len(state.keyed.cache),
            "rate_limiters": len(state.keyed.rates),
            "members": len(state.membership.members),
            "members_up": sum(member.up for member in state.membership.members.values()),
            "join_tokens": len(state.membership.tokens),
            "dead_letters": state.deadletters.stats(),
            "audit": {"records_total": state.audit.number, "head": state.audit.hash.hex()},
            "tasks_queued": len(scheduler),
            "tasks_queued_by_queue": scheduler.backlog(),
            "waiting_reasons": [reason.to_stats() for reason in scheduler.waiting_reasons()],
            "tasks_running": scheduler.running,
            "slots": scheduler.capacity,
            "workers": {
                worker.id: {"capacity": worker.capacity, "running": len(worker.running)}
                for worker in scheduler.workers.values()
            },
            "dispatched_total": scheduler.dispatched_total,
            "hedges_total": leader.hedging.sent_total,
            "inbox": leader.proposer.inbox_commands,
            "proposals_total": leader.proposer.proposals_total,
            "commands_total": leader.proposer.commands_total,
            "reports_dropped_total": self.replica.dropped_total,
            "timers": len(leader.timers),
            "timers_fired_total": leader.timers.fired_total,
            "timer_lag_s": leader.timers.lag_s,
            "waiting_clients": self._waiting_clients,
            "store": self.stores.stats(),
            "history_copy": self._copier.stats() if self._copier is not None else None,
        }

    def count_without_next_step(self) -> int:
        """Count all live executions that have no next step, which should be none. Used by `doctor` and tests."""
        return executions_without_next_step(self.replica.state)

    # Starts
    start = starting.start
    let_in = starting.admit_waiting_client

    # Reads
    _view = reading.view
    _live = reading.live_execution
    view_of = reading.any_view
    execution = reading.any_execution
    _ended_view = reading.ended_view
    _ended = reading.read_ended
    get = reading.get
    expected_end = reading.expected_end
    get_many = reading.get_many
    list = reading.list_executions
    history = reading.history
    live_or_ended = reading.live_or_ended
    events = reading.events

    # Workflow registry
    register_workflow = registry.register_workflow
    get_workflow = registry.get_workflow
    list_workflows = registry.list_workflows
    delete_workflow = registry.delete_workflow
    check_inputs = registry.check_inputs
    _version = registry.version_for_start
    _compiled_version = registry.compiled_version

    # Cluster administration
    create_token = cluster_admin.create_token
    list_tokens = cluster_admin.list_tokens
    revoke_token = cluster_admin.revoke_token
    admit = cluster_admin.admit
    member_up = cluster_admin.member_up
    member_down = cluster_admin.member_down
    drain_member = cluster_admin.drain_member
    pause_member = cluster_admin.pause_member
    remove_member = cluster_admin.remove_member
    members = cluster_admin.members
    removed_members = cluster_admin.removed_members
    removed_since = cluster_admin.removed_since
    trust = cluster_admin.trust
    set_trust = cluster_admin.set_trust
    cluster_level = cluster_admin.cluster_level
    raise_level = cluster_admin.raise_level
    set_named_client = cluster_admin.set_named_client
    delete_named_client = cluster_admin.delete_named_client
    named_clients = cluster_admin.named_clients
    put_encrypted = cluster_admin.put_encrypted
    delete_secret = cluster_admin.delete_secret

    # Disk scrubbing
    scrub = disk_scrub.scrub

    # Legal holds
    retention_exempt_among = retention_exemptions.retention_exempt_among

    # History transfer
    set_history_sources = history_serving.set_history_sources
    history_page = history_serving.history_page
    history_record = history_serving.history_record
    stream_history_page = history_serving.stream_history_page
    stream_history_record = history_serving.stream_history_record
    give_up_missing_history = history_serving.give_up_missing_history


def _ignore_payload_change(replaced: bool) -> None:
    """Do nothing. This is the default on a node that stores no payload chunks."""


def _nothing_missing() -> bool:
    """Return True. This is the default on a node that stores no such files."""
    return True


def _ignore_change() -> None:
    """Do nothing. This is the default until a listener is set."""
