"""Implements the cluster administration requests of operators.

Every node has a `ClusterControl`. It forwards each request to the leader (the "admin.*" methods), which validates it
and records it in the replicated state: a drain sets a flag, and a removal deletes a member. The membership controller
(node/cluster/membership/controller.py) does the rest on whichever node leads, so a leader change leaves nothing half
done.

The leader's view of the cluster comes from node/cluster/membership/observer.py.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from typing import Any, Final, Literal

import msgspec
from msgspec import Struct

from node.cluster.admin import ClusterView, MemberView, TokenView
from node.cluster.control_settings import ControlSettings
from node.cluster.interfaces import (
    ControlCalls,
    Departure,
    GossipStateSource,
    MembershipStore,
    OnLeft,
    OtherPartitions,
    PeerStatusSource,
    RaftControl,
    RotationControl,
    WorkerDirectory,
)
from node.cluster.leader_watch import LeaderWatch
from node.cluster.membership import facts
from node.cluster.membership.autopilot import (
    AutopilotMemory,
    ClusterObservation,
    is_eligible_voter,
    majority,
    removal_is_safe,
)
from node.cluster.membership.controller import MembershipController
from node.cluster.membership.observer import ClusterObserver
from node.cluster.membership.quorum_clock import QuorumClock
from node.cluster.membership.tolerance import describe_immediate_loss, describe_lasting_loss
from node.cluster.membership.voter_policy import VoterPolicy
from node.cluster.rpc.leader_client import LeaderClient
from node.coordinator.clock import SystemClock
from node.coordinator.state.cluster.members import ClusterMember, StoredJoinToken
from node.errors import (
    Conflict,
    ConsentRequired,
    NotFound,
    NotLeader,
    OutcomeUnknown,
    RequestInvalid,
    ThaiyyalError,
    Unavailable,
)
from node.schema.feature_levels import LEVEL_0_24
from raft import errors as log_errors

log = logging.getLogger(__name__)

_CONSENT_FIELD: Final = "reduce_fault_tolerance"
_LOSSES_SHOWN_MAX: Final = 3


class _NodeRequest(Struct, frozen=True):
    node: str
    on: bool = True
    force: bool = False
    revoke: bool = False
    within_s: float | None = None  # the deadline of a drain
    give_up_vote: bool = False
    has_consent: bool = True  # The API of release 0.23 has no field for consent.


class _RotateRequest(Struct, frozen=True):
    what: Literal["ca", "gossip_keys"]
    finish: bool = False


class _PauseRequest(Struct, frozen=True):
    node: str
    on: bool = True
    by: str = ""
    reason: str = ""


class _TransferRequest(Struct, frozen=True):
    to: str | None = None


class _TokenRequest(Struct, frozen=True):
    role: Literal["voter", "worker", "any"]
    ttl_s: float
    uses: int
    note: str = ""


class _EmptyRequest(Struct, frozen=True):
    pass


_encode: Final = msgspec.msgpack.Encoder().encode


class ClusterControl:
    """A node's implementation of `ClusterAdmin`. The owner calls `run` in a task, and `attach_log` once the log is
    open.
    """

    def __init__(
        self,
        *,
        node_id: str,
        cluster_id: str,
        version: str,
        calls: ControlCalls,
        watch: LeaderWatch,
        coordinator: MembershipStore | None,
        workers: WorkerDirectory | None,
        gossip: GossipStateSource,
        mesh: PeerStatusSource,
        rotation: RotationControl | None = None,
        token_text: Callable[[bytes], str],
        on_left: OnLeft,
        settings: ControlSettings | None = None,
        clock: Callable[[], float] | None = None,
        rng: random.Random | None = None,
        policy: VoterPolicy | None = None,
        other_partitions: OtherPartitions | None = None,
    ) -> None:
        """Create the control. `coordinator`, `workers` and `rotation` are None on nodes without a log.

        `token_text` formats a join token from its secret. `on_left` is called once after this node has left the
        cluster, and should stop it. Only the control of `default` has `other_partitions`.
        """
        self._node_id = node_id
        self._version = version
        self._calls = calls
        self._watch = watch
        self._mesh = mesh
        self._coordinator = coordinator
        self._workers = workers
        self._rotation = rotation
        self._token_text = token_text
        self._on_left = on_left
        self._departing = asyncio.Lock()
        self._other_partitions = other_partitions
        self._settings = settings or ControlSettings()
        self._clock = clock or asyncio.get_running_loop().time
        self._leaderless_since: float | None = self._clock() if watch.leader_id is None else None
        watch.add_listener(self._leader_changed)
        self._leader_client = LeaderClient(calls, watch, clock=self._clock, rng=rng)
        self._log: RaftControl | None = None
        clocks = coordinator.clock if coordinator is not None else SystemClock()
        self._facts_registry = facts.NodeFactsRegistry(clocks.monotonic)
        self._voters_clocks = QuorumClock(node_id, clocks, self._facts_registry, self._voters)
        self.policy = policy or VoterPolicy(self._settings.autopilot)
        self._observer = ClusterObserver(
            node_id=node_id,
            cluster_id=cluster_id,
            coordinator=coordinator,
            workers=workers,
            gossip=gossip,
            mesh=mesh,
            rotation=rotation,
            book=self._facts_registry,
            clocks=self._voters_clocks,
            settings=self._settings.autopilot,
            policy=self.policy,
        )
        self.membership = MembershipController(
            coordinator=coordinator,
            observer=self._observer,
            settings=self._settings,
            clock=self._clock,
            policy=self.policy,
        )
        self._leaving = asyncio.Event()
        if coordinator is not None:
            coordinator.set_relief(self.membership.relief_s)
            coordinator.set_wall(self._voters_clocks.now)
            self._serve()

    def attach_log(self, log: RaftControl) -> None:
        """Attach the opened Raft log, after which this node can lead."""
        self._log = log
        self._observer.attach_log(log)
        self.membership.attach_log(log)

    # ---- running ----------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Run the membership controller, report this node's facts, and handle leave requests, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._leave_on_request(), name="cluster-leave")
            if self._coordinator is not None:
                group.create_task(self.membership.run(), name="cluster-autopilot")
                group.create_task(
                    facts.report_facts(
                        self._node_id,
                        self._calls,
                        self._watch,
                        self._facts,
                        interval_s=self._settings.facts_interval_s,
                    ),
                    name="cluster-facts",
                )

    def _facts(self) -> facts.NodeFacts:
        assert self._coordinator is not None
        status = self._log.status() if self._log is not None else None
        return facts.NodeFacts(
            version=self._version,
            applied_index=status.applied_index if status is not None else 0,
            history_complete=self._coordinator.history_complete
            and self._coordinator.payloads_complete()
            and self._coordinator.segments_complete(),
            storage_full=self.membership.is_full(),
            wall=self._coordinator.clock.wall(),
            has_keys=self._coordinator.has_keys,
            value_awaited_s=self._coordinator.payloads_awaited_s() or msgspec.UNSET,
            purged_below=msgspec.UNSET
            if status and not status.last_index
            else self._coordinator.purged_below,
            has_moved_records=self._coordinator.has_moved_records() or msgspec.UNSET,
        )

    def purged_below(self) -> int:
        """Return the lowest `Coordinator.purged_below` of all members that may have a replica. Call on the leader."""
        assert self._coordinator is not None
        lowest = self._coordinator.purged_below
        for member in self._coordinator.cluster.members():
            if member.role == "voter" and member.id != self._node_id:
                _, last = self._facts_registry.last(member.id)
                if last is not None and last.purged_below is not msgspec.UNSET:
                    lowest = min(lowest, last.purged_below)
                elif self._facts_registry.get(member.id) is None:
                    return 0
        return lowest

    def _voters(self) -> Mapping[str, str]:
        return self._log.status().voters if self._log is not None else {}

    # ---- admin requests: client side, on every node --------------------------------------------------------

    async def view(self) -> ClusterView:
        """Return the leader's cluster summary, or this node's own if there is no leader."""
        try:
            return await self._call_leader(
                "view", _EmptyRequest(), ClusterView, patience_s=self._settings.view_patience_s
            )
        except Unavailable, NotLeader:
            if self._log is None:
                raise
            return self._observer.view_without_leader(self._leaderless_s())

    async def members(self) -> list[MemberView]:
        """Return the leader's member list, or this node's own if there is no leader."""
        try:
            return await self._call_leader(
                "members", _EmptyRequest(), list[MemberView], patience_s=self._settings.view_patience_s
            )
        except Unavailable, NotLeader:
            if self._log is None:
                raise
            return self._observer.members_without_leader()

    def _leaderless_s(self) -> float:
        """Return how long this node has known no leader. It is 0 while a leader is known, even an unresponsive one."""
        return 0.0 if self._leaderless_since is None else self._clock() - self._leaderless_since

    def _leader_changed(self, leader_id: str | None, term: int) -> None:
        self._voters_clocks.reset()
        if leader_id is not None:
            self._leaderless_since = None
        elif self._leaderless_since is None:
            self._leaderless_since = self._clock()

    async def create_token(
        self, *, role: Literal["voter", "worker", "any"], ttl_s: float, uses: int, note: str
    ) -> TokenView:
        """Create a join token. A leader failure can leave an extra token behind, whose secret nobody knows."""
        return await self._call_leader("create_token", _TokenRequest(role, ttl_s, uses, note), TokenView)

    async def tokens(self) -> list[TokenView]:
        """See ClusterAdmin."""
        return await self._call_leader("tokens", _EmptyRequest(), list[TokenView])

    async def revoke_token(self, token_id: str) -> None:
        """See ClusterAdmin. Raises NotFound."""
        await self._call_delete("revoke_token", _NodeRequest(token_id))

    async def drain(
        self,
        node: str,
        *,
        on: bool,
        within_s: float | None = None,
        give_up_vote: bool = False,
        has_consent: bool = False,
    ) -> MemberView:
        """See ClusterAdmin."""
        if on and within_s is None and not give_up_vote and not has_consent:
            await self._check_vote_can_stay(node)
        request = _NodeRequest(
            node, on=on, within_s=within_s, give_up_vote=give_up_vote, has_consent=has_consent
        )
        return await self._call_leader("drain", request, MemberView)

    async def _check_vote_can_stay(self, node: str) -> None:
        """Raise `ConsentRequired` for a voter during an upgrade from release 0.23, whose leader would not ask."""
        view = await self._call_leader("view", _EmptyRequest(), ClusterView)
        if view.feature_level >= LEVEL_0_24 or view.voters < 3:
            return
        found = await self._call_leader("find", _NodeRequest(node), MemberView)
        if found.vote in ("leader", "voter") and not found.draining:
            raise ConsentRequired(
                f"until all nodes are upgraded, a drain takes the vote of {found.id}, and the cluster tolerates "
                "fewer failures unless another node replaces it. Before a restart, run `thaiyyal-node cluster workers "
                f"pause {found.id}` instead",
                field=_CONSENT_FIELD,
            )

    async def pause(self, node: str, *, on: bool, by: str, reason: str) -> MemberView:
        """See ClusterAdmin."""
        return await self._call_leader("pause", _PauseRequest(node, on, by, reason), MemberView)

    async def leave(self, *, has_consent: bool = False) -> None:
        """See `ClusterAdmin`. Returns once the drain flag is set, and `run` completes the departure."""
        await self._call_leader("leave", _NodeRequest(self._node_id, has_consent=has_consent), None)
        self._leaving.set()

    async def transfer_leadership(self, to: str | None) -> str:
        """See ClusterAdmin."""
        before = (self._watch.leader_id, self._watch.term)
        try:
            return await self._call_leader("transfer", _TransferRequest(to), str, repeatable=to is not None)
        except OutcomeUnknown:
            # The connection to the old leader broke. If there is a new leader, the request has had its effect.
            leader = await self._watch.wait(self._settings.view_patience_s)
            if to is None and (leader, self._watch.term) != before:
                return leader
            raise

    async def remove(self, node: str, *, force: bool, has_consent: bool = False) -> None:
        """See ClusterAdmin."""
        found = await self._call_leader("find", _NodeRequest(node), MemberView)
        await self._call_delete("remove", _NodeRequest(found.id, force=force, has_consent=has_consent))

    async def revoke(self, node: str, *, has_consent: bool = False) -> None:
        """See ClusterAdmin."""
        found = await self._call_leader("find", _NodeRequest(node), MemberView)
        request = _NodeRequest(found.id, force=True, revoke=True, has_consent=has_consent)
        await self._call_delete("remove", request)

    async def replace_trust(self, what: Literal["ca", "gossip_keys"], *, finish: bool) -> str:
        """See ClusterAdmin."""
        return await self._call_leader("replace_trust", _RotateRequest(what, finish), str)

    async def backup(
        self, *, with_keys: bool = False, with_audit: bool = False, with_logs: bool = False, part: bytes = b""
    ) -> AsyncIterator[bytes]:
        """Stream a backup from the leader. The stream fails if the leader is lost."""
        leader = await self._watch.wait(self._settings.patience_s)
        request = b" ".join([b"keys"] * with_keys + [b"audit"] * with_audit + [b"logs"] * with_logs)
        request += b" part=" + part.hex().encode() if part else b""
        async for chunk in self._calls.stream(leader, "admin.backup", request):
            yield chunk

    async def _call_leader[T](
        self,
        method: str,
        request: Struct,
        response_type: type[T] | None,
        *,
        patience_s: float | None = None,
        repeatable: bool = True,
    ) -> T:
        raw = await self._leader_client.call(
            f"admin.{method}",
            _encode(request),
            patience_s=self._settings.patience_s if patience_s is None else patience_s,
            repeatable=repeatable,
        )
        return msgspec.msgpack.decode(raw, type=response_type)  # type: ignore[arg-type, return-value, unused-ignore]

    async def _call_delete(self, method: str, request: Struct, *, patience_s: float | None = None) -> None:
        """Send a deletion to the leader. `NotFound` counts as success if an earlier response was lost."""
        second = False

        def note() -> None:
            nonlocal second
            second = True

        try:
            await self._leader_client.call(
                f"admin.{method}",
                _encode(request),
                patience_s=self._settings.patience_s if patience_s is None else patience_s,
                repeatable=True,
                once_unknown=note,
            )
        except NotFound:
            if not second:
                raise

    # ---- leaving ------------------------------------------------------------------------------------------------

    async def _leave_on_request(self) -> None:
        while True:
            await self._leaving.wait()
            self._leaving.clear()
            log.info("this node is leaving the cluster", extra={"event": "cluster.leaving"})
            if await self._leave_or_be_refused():
                log.info("this node has left the cluster", extra={"event": "cluster.left"})
                self._on_left()
                await asyncio.Event().wait()  # cancelled when the node stops

    async def _leave_or_be_refused(self) -> bool:
        """Leave the cluster, and treat rejection by peers as confirmation.

        A removed node loses its connections, and a voter also loses its leader, possibly before the response arrives.
        """
        steps = [asyncio.ensure_future(work) for work in (self._leave(), self._wait_refused())]
        try:
            done, _ = await asyncio.wait(steps, return_when=asyncio.FIRST_COMPLETED)
            return all(step.result() for step in done)
        finally:
            for step in steps:
                step.cancel()
            await asyncio.wait(steps)

    async def _wait_refused(self) -> bool:
        while True:
            members = self._coordinator.cluster.members() if self._coordinator is not None else []
            peers = {member.id for member in members} | {link.peer for link in self._mesh.links()}
            if any(self._mesh.is_refused_by(peer) for peer in peers):
                return True
            await asyncio.sleep(self._settings.leave_poll_s)

    async def _leave(self) -> bool:
        """Wait until this node is drained, then remove it. Returns False if the drain was cancelled."""
        tasks_until = self._clock() + self._settings.leave_drain_s
        while True:
            try:
                me = await self._call_leader("find", _NodeRequest(self._node_id), MemberView)
                if not me.draining or me.keeps_vote:
                    log.info(
                        "the drain was canceled; this node stays in the cluster",
                        extra={"event": "cluster.stays"},
                    )
                    return False
                idle = me.drained or (
                    self._clock() >= tasks_until
                    and me.vote in ("none", "standby", "learner")
                    and not me.votes_in
                )
                if idle:
                    request = _NodeRequest(self._node_id, force=True)
                    await self._call_delete("remove", request, patience_s=self._settings.leave_patience_s)
                    return True
            except NotFound:
                return True  # already removed by someone else
            except ThaiyyalError as error:  # the drain is recorded, so any error can be retried
                log.info(
                    "still waiting to leave the cluster",
                    extra={"event": "cluster.leave_waits", "reason": str(error)},
                )
            await asyncio.sleep(self._settings.leave_poll_s)

    # ---- admin requests: handlers on the leader ------------------------------------------------------------

    def _serve(self) -> None:
        self._calls.serve(facts.METHOD, self._facts_registry.handle_report)
        self._register("view", _EmptyRequest, self._on_view)
        self._register("members", _EmptyRequest, self._on_members)
        self._register("find", _NodeRequest, self._on_find)
        self._register("create_token", _TokenRequest, self._on_create_token)
        self._register("tokens", _EmptyRequest, self._on_tokens)
        self._register("revoke_token", _NodeRequest, self._on_revoke_token)
        self._register("drain", _NodeRequest, self._on_drain)
        self._register("pause", _PauseRequest, self._on_pause)
        self._register("leave", _NodeRequest, self._on_leave)
        self._register("transfer", _TransferRequest, self._on_transfer)
        self._register("remove", _NodeRequest, self._on_remove)
        self._register("check_departure", Departure, self._on_check_departure)
        self._register("replace_trust", _RotateRequest, self._on_replace_trust)

    def _register[T](self, method: str, request_type: type[T], handle: Callable[[T], Awaitable[Any]]) -> None:
        decode = msgspec.msgpack.Decoder(request_type).decode

        async def handler(sender: str, payload: bytes) -> bytes:
            self._check_leading()
            try:
                request = decode(payload)
            except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
                raise RequestInvalid(f"{sender} sent a malformed request: {error}") from error
            if method == "remove":
                self._check_may_remove(sender, request)
            try:
                # Each departure is checked against the result of the previous one.
                async with (
                    self._departing if method in ("drain", "leave", "remove") else contextlib.nullcontext()
                ):
                    return _encode(await handle(request))
            except log_errors.RaftError as error:
                raise _translate_raft_error(error) from error

        self._calls.serve(f"admin.{method}", handler)

    def _check_may_remove(self, sender: str, request: Any) -> None:
        """Reject a worker's request to remove any node but itself.

        Removal is permanent, so a compromised worker could otherwise remove all other nodes.
        """
        coordinator, _ = self._coordinator_and_log()
        roles = {member.id: member.role for member in coordinator.cluster.members()}
        if roles.get(sender) == "worker" and request.node != sender:
            raise RequestInvalid(
                f"{sender} is a worker and cannot remove other nodes; send the request to a node with the "
                "voter role (`thaiyyal-node cluster members` lists them)",
                code="role_forbidden",
                status=403,
            )

    def _check_leading(self) -> None:
        if not self.membership.leads():
            leader = self._watch.leader_id if self._watch.leader_id != self._node_id else None
            where = f"send the request to {leader}" if leader else "no leader is known yet"
            raise NotLeader(f"{self._node_id} is not the leader; {where}", leader_id=leader)

    def observe_as_leader(self) -> tuple[ClusterObservation, AutopilotMemory]:
        """Return the current inputs of the `VoterPolicy`. Raises `NotLeader`."""
        self._check_leading()
        return self._observer.cluster_now(), self.membership.observe_now()

    def _coordinator_and_log(self) -> tuple[MembershipStore, RaftControl]:
        assert self._coordinator is not None
        assert self._log is not None
        return self._coordinator, self._log

    async def _on_view(self, _: _EmptyRequest) -> ClusterView:
        return self._observer.view(
            self.membership.observe_now(), self.membership.last_decision.next, self._clock()
        )

    async def _on_members(self, _: _EmptyRequest) -> list[MemberView]:
        return await self._in_all_partitions(
            self._observer.members(self.membership.observe_now(), self._clock())
        )

    async def _on_find(self, request: _NodeRequest) -> MemberView:
        return await self._member_view(self._find(request.node).id)

    def _find(self, node: str) -> ClusterMember:
        coordinator, _ = self._coordinator_and_log()
        return resolve_member(coordinator.cluster.members(), node)

    async def _member_view(self, node_id: str) -> MemberView:
        for view in self._observer.members(self.membership.observe_now(), self._clock()):
            if view.id == node_id:
                return (await self._in_all_partitions([view]))[0]
        raise NotFound(f"{node_id} is no longer a member")

    async def _in_all_partitions(self, views: list[MemberView]) -> list[MemberView]:
        others = self._other_partitions
        return views if others is None else await others.with_drain_progress(views)

    async def _check_departure(
        self, member: ClusterMember, verb: Literal["drain", "leave", "remove"], *, force: bool = False
    ) -> list[str]:
        """Return the results of `_on_check_departure` in all partitions that lose fault tolerance."""
        request, others = Departure(member.id, verb), self._other_partitions
        losses = [] if others is None else await others.check_departure(request, member.labels, force=force)
        own = await self._on_check_departure(request)
        return [own, *losses] if own else losses

    async def _on_check_departure(self, request: Departure) -> str:
        """Describe the fault tolerance that this partition loses without the node's vote, or return "".

        Raises `Conflict` if the partition would stop.
        """
        coordinator, replicated = self._coordinator_and_log()
        member = coordinator.state.membership.members.get(request.node)
        if member is None:
            return ""
        now, memory = self._observer.cluster_now(), self.membership.observe_now()
        loss = describe_lasting_loss(now, member.id)
        if request.verb != "remove":
            self._refuse_last(member, request.verb)
        elif member.id in replicated.status().voters:
            self._refuse_unsafe_removal(member.id)
            loss = loss or describe_immediate_loss(now, memory, member.id)
            loss = "; ".join(filter(None, (loss, self.policy.describe_removal(now, memory, member.id))))
        return loss

    async def _on_create_token(self, request: _TokenRequest) -> TokenView:
        coordinator, _ = self._coordinator_and_log()
        secret, token = await coordinator.cluster.create_token(
            request.role, request.ttl_s, request.uses, request.note
        )
        return _token_view(token, self._token_text(secret))

    async def _on_tokens(self, _: _EmptyRequest) -> list[TokenView]:
        coordinator, _log = self._coordinator_and_log()
        return [_token_view(token, None) for token in await coordinator.cluster.list_tokens()]

    async def _on_revoke_token(self, request: _NodeRequest) -> None:
        coordinator, _ = self._coordinator_and_log()
        for token in await coordinator.cluster.list_tokens():
            if token.id == request.node:
                await coordinator.cluster.revoke_token(token.hash)
                return
        raise NotFound(f"no join token has the id {request.node!r}")

    async def _on_drain(self, request: _NodeRequest) -> MemberView:
        coordinator, _ = self._coordinator_and_log()
        member = self._find(request.node)
        keeps_vote = member.keeps_vote
        if request.on and (not member.draining or (keeps_vote and request.give_up_vote)):
            losses = await self._check_departure(member, "drain")
            # A node with a deadline may never return, so its vote moves if that costs nothing.
            keeps_vote = (
                member.role == "voter"
                and coordinator.state.level >= LEVEL_0_24
                and not request.give_up_vote
                and (request.within_s is None or bool(losses))
            )
            # Refusing a termination notice would not keep the node from stopping.
            if not keeps_vote and (request.give_up_vote or request.within_s is None):
                _require_consent(request, losses)
        await coordinator.cluster.drain_member(
            member.id, request.on, within_s=request.within_s, keeps_vote=keeps_vote
        )
        self.membership.poke()
        if request.on and keeps_vote:
            await self._wait_for_other_voters()
        return await self._member_view(member.id)

    async def _wait_for_other_voters(self) -> None:
        """Give all voters a second to store the last commit, because `can_stop` counts only those that have."""
        _, replicated = self._coordinator_and_log()
        index = replicated.status().commit_index
        for _ in range(50):
            await asyncio.sleep(0.02)
            status = replicated.status()
            if all(status.match.get(id, index) >= index for id in status.voters):
                return

    async def _on_pause(self, request: _PauseRequest) -> MemberView:
        coordinator, _ = self._coordinator_and_log()
        member = self._find(request.node)
        await coordinator.cluster.pause_member(member.id, request.on, by=request.by, reason=request.reason)
        return await self._member_view(member.id)

    async def _on_leave(self, request: _NodeRequest) -> None:
        coordinator, _ = self._coordinator_and_log()
        member = self._find(request.node)
        if len(coordinator.cluster.members()) == 1:
            raise Conflict(
                f"{member.id} is the only node of the cluster, so it cannot leave. Stop it with Ctrl-C or "
                "SIGTERM (its data is retained), or add another node first"
            )
        _require_consent(request, await self._check_departure(member, "leave"))
        await coordinator.cluster.drain_member(member.id, True)
        self.membership.poke()

    def _refuse_last(self, member: ClusterMember, verb: str) -> None:
        """Raise `Conflict` if no node could run tasks, or none could vote, without `member`."""
        coordinator, _ = self._coordinator_and_log()
        others = [other for other in coordinator.cluster.members() if other.id != member.id]
        if not others:
            raise Conflict(
                f"{member.id} cannot {verb}: it is the only node of the cluster. Add another node first "
                "(thaiyyal-node start --join …)"
            )
        if member.up and member.slots and not any(o.up and o.slots and not o.draining for o in others):
            raise Conflict(
                f"{member.id} cannot {verb}: it is the only node that runs tasks. First add another node with "
                "slots (thaiyyal-node start --join …), or cancel a node's drain (thaiyyal-node cluster drain "
                "NODE --off)"
            )
        seats = self._observer.cluster_now().seats
        votes = any(seat.id == member.id and seat.vote == "voter" for seat in seats)
        successors = [
            seat
            for seat in seats
            if seat.id != member.id and is_eligible_voter(seat) and not seat.draining and seat.alive
        ]
        if votes and successors and all(seat.is_witness for seat in successors):
            raise Conflict(
                f"{member.id} cannot {verb}: only witnesses would remain, and a witness cannot be the leader. "
                "First add another node with the voter role (thaiyyal-node start --join … --region NAME)"
            )
        if votes and not successors:
            raise Conflict(
                f"{member.id} cannot {verb}: no other live node can vote, so the cluster would stop. First "
                "add another node with the voter role (thaiyyal-node start --join …), or cancel a node's "
                "drain (thaiyyal-node cluster drain NODE --off)"
            )

    async def _on_transfer(self, request: _TransferRequest) -> str:
        _, replicated = self._coordinator_and_log()
        memory = self.membership.observe_now()
        successors = self.policy.transfer_targets(self._observer.cluster_now(), memory)
        if request.to is None:
            if not successors:
                raise Conflict(
                    "cannot transfer leadership: no other voter is up and caught up; see `thaiyyal-node "
                    "cluster members`"
                )
            return await replicated.transfer_leadership(successors[0])
        target = self._find(request.to)
        if target.id == self._node_id:
            return target.id
        self.policy.check_may_lead(target)
        voters = replicated.status().voters
        if target.id not in voters:
            raise Conflict(
                f"{target.id} is not a voter, so it cannot be the leader; the voters are "
                f"{', '.join(sorted(voters))}"
            )
        if target.draining:
            raise Conflict(
                f"{target.id} is draining; cancel the drain first (thaiyyal-node cluster drain {target.id} --off)"
            )
        if target.id not in successors:
            raise Conflict(
                f"{target.id} is not responding or is lagging, so it cannot be the leader now; try again later"
            )
        return await replicated.transfer_leadership(target.id)

    async def _on_remove(self, request: _NodeRequest) -> None:
        coordinator, replicated = self._coordinator_and_log()
        member = self._find(request.node)
        view = await self._member_view(member.id)
        lives = view.status in ("up", "deaf") or view.gossip in ("alive", "suspect")
        if lives and not view.drained and not request.force:
            raise Conflict(
                f"{member.id} is up and not drained: run `thaiyyal-node cluster drain {member.id} --wait` "
                "first, or remove it with --force (its running tasks are then lost)"
                + self._cost_of_removal(member.id)
            )
        _require_consent(request, await self._check_departure(member, "remove", force=request.force))
        if member.id == self._node_id:
            successors = self._observer.successors(self.membership.observe_now())
            if not successors:
                raise Conflict(
                    f"{member.id} is the leader, and no other voter can take over now; try again later"
                )
            leader = await replicated.transfer_leadership(successors[0])
            raise NotLeader(
                f"{member.id} has transferred leadership; send the request to {leader}", leader_id=leader
            )
        await self._expel(member.id)
        await coordinator.cluster.remove_member(member.id, revoked=request.revoke)
        await self._wait_out_of_log(member.id)

    async def _on_replace_trust(self, request: _RotateRequest) -> str:
        if self._rotation is None:
            raise Unavailable(f"{self._node_id} has no keys to rotate")
        if request.what == "ca":
            return await self._rotation.replace_ca(finish=request.finish)
        return await self._rotation.replace_gossip_keys()

    async def _expel(self, node_id: str) -> None:
        """Commit the node's tasks as lost before its removal, after which nothing would wait for its results."""
        if self._workers is None:
            return
        try:
            async with asyncio.timeout(self._settings.action_timeout_s):
                await self._workers.expel(node_id)
        except TimeoutError:
            raise Unavailable(
                f"{node_id} was not removed: its writes may still be running; try again in a few seconds"
            ) from None

    def _cost_of_removal(self, node_id: str) -> str:
        cost = self.policy.describe_removal(
            self._observer.cluster_now(), self.membership.observe_now(), node_id
        )
        return f"; {cost}" if cost else ""

    def _refuse_unsafe_removal(self, node_id: str) -> None:
        now, memory = self._observer.cluster_now(), self.membership.observe_now()
        rest = [seat for seat in now.seats if seat.vote == "voter" and seat.id != node_id]
        working = [seat for seat in rest if memory.health[seat.id].working]
        if working and all(seat.is_witness for seat in working):
            raise Conflict(
                f"without {node_id}, only witnesses would vote. A witness cannot be the leader, so the "
                "cluster would stop. First add another node with the voter role, and wait until it is a voter"
            )
        if removal_is_safe(now, memory, node_id):
            return
        if not rest:
            raise Conflict(
                f"{node_id} is the only voter, so removing it would stop the cluster. First add another node "
                "with the voter role, and wait until `thaiyyal-node status` shows it as a voter"
            )
        raise Conflict(
            f"without {node_id}, only {len(working)} of {len(rest)} voters would be up, but "
            f"{majority(len(rest))} are needed, so the cluster would stop. First restart the other voters, or "
            "remove a dead one"
        )

    async def _wait_out_of_log(self, node_id: str) -> None:
        """Wait briefly for the autopilot to take a removed member out of Raft. It continues after the timeout."""
        deadline = self._clock() + self._settings.removal_wait_s
        while self.membership.leads() and self._clock() < deadline:
            assert self._log is not None
            status = self._log.status()
            if node_id not in status.voters and node_id not in status.learners:
                return
            self.membership.poke()
            await asyncio.sleep(0.02)


def resolve_member(members: list[ClusterMember], node: str) -> ClusterMember:
    """Return the member that `node` names by id, address or unique id prefix.

    Raises `NotFound`, or `RequestInvalid` if several members match.
    """
    for member in members:
        if member.id == node:
            return member
    found = [member for member in members if node in (member.address, member.api_address)]
    if not found:
        found = [member for member in members if node and member.id.startswith(node)]
    if not found:
        host = node.strip("[]")
        found = [m for m in members if host and m.address.rpartition(":")[0].strip("[]") == host]
    if not found:
        raise NotFound(f"no member has the id, id prefix or address {node!r}")
    if len(found) > 1:
        names = ", ".join(sorted(member.id for member in found)[:5])
        raise RequestInvalid(
            f"{node!r} matches several members ({names}); give more characters of the id", status=400
        )
    return found[0]


def _require_consent(request: _NodeRequest, losses: list[str]) -> None:
    if losses and not request.has_consent:
        more = len(losses) - _LOSSES_SHOWN_MAX
        texts = losses[:_LOSSES_SHOWN_MAX] + [f"{more} more partitions are affected"] * (more > 0)
        raise ConsentRequired(f"this lowers fault tolerance: {'; '.join(texts)}", field=_CONSENT_FIELD)


def _token_view(token: StoredJoinToken, text: str | None) -> TokenView:
    return TokenView(
        id=token.id,
        role=token.role,
        created_at=token.created_at,
        expires_at=token.expires_at,
        uses_left=token.uses_left,
        note=token.note,
        text=text,
    )


def _translate_raft_error(error: log_errors.RaftError) -> Exception:
    if isinstance(error, log_errors.NotLeader):
        return NotLeader(str(error), leader_id=error.leader_id)
    if isinstance(error, log_errors.OutcomeUnknown):
        return OutcomeUnknown(str(error))
    if isinstance(error, log_errors.MembershipRefused):
        return Conflict(str(error))
    if isinstance(error, log_errors.Unavailable):
        return Conflict(str(error))  # the target did not accept the transfer; nothing changed
    return Unavailable(str(error)) if error.definite else OutcomeUnknown(str(error))
