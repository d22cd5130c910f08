"""Stores the active and next signing keys on each voter, and applies `rotation.py` on the leader.

A new key is on the disks of a majority before the Raft log refers to it, so the next leader has it or can fetch it.
Keys are sent only between voters, over mutual TLS. A witness receives no keys. It counts toward the majority only if
too few other voters respond, for example after the loss of a region.

Only `default` creates and rotates keys. The voters of the other partitions fetch the keys that their copy of the issuer
state names, so that their leaders can sign while `default` is unavailable.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from msgspec.structs import replace

from node.cluster.background import NodeContext
from node.cluster.partitions.calls import UPDATE_SHARED_DATA
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.tables import encode
from node.errors import Forbidden, NotFound, NotLeader, RequestInvalid, ThaiyyalError, Unavailable
from node.features.access.workload_identity.keyring import WorkloadKeyring
from node.features.access.workload_identity.private_keys import WorkloadPrivateKeys
from node.features.access.workload_identity.queries import (
    FETCH_KEYS,
    PUBLISHED,
    STORE_KEYS,
    ReportWorkloadIssuer,
)
from node.features.access.workload_identity.rotation import needs_new_key, next_step, with_key
from node.features.access.workload_identity.state import (
    SetWorkloadIssuerState,
    WorkloadIssuerState,
    get_issuer_state,
)
from node.identity.sites import site_of
from node.system.beat import until_beat

log = logging.getLogger(__name__)

RECONCILE_INTERVAL_S: Final = 1.0
_MIN_INTERVAL_S: Final = 0.02  # Between passes, however many callers wait.
_CALL_S: Final = 3.0
_WAIT_S: Final = 5.0
"""The time to wait for a usable signing key before the caller is told to retry."""
_LOST_AFTER_S: Final = 10.0
"""The time to wait for an unreachable voter that may have the only copy of a key."""
_UNREFERENCED_GRACE_S: Final = 60.0
"""The retention time of a key that the log has never referred to, because its entry may still be in flight."""
keys_max: Final = 32
"""The maximum number of keys on one voter's disk."""


class WorkloadKeyManager:
    """Manages the signing keys of a node with a replica. No key is created until workload identity is first used."""

    def __init__(self, node: NodeContext, coordinator: Coordinator) -> None:
        self._node = node
        self._coordinator = coordinator
        self._keyring = WorkloadKeyring(node.data_dir)
        self._clock = asyncio.get_running_loop().time
        self._started_at = self._clock()
        self._wake = asyncio.Event()
        self._reconciled = asyncio.Event()
        self._is_needed = False
        self._is_issuer_reported = bool(node.partition.number)
        self._problem = ""
        self._new: WorkloadPrivateKeys | None = None  # Generated here, and not yet published.
        self._new_for = 0  # The revision that `_new` was generated for.
        self._retained_until: dict[str, float] = {}  # Deletion times, unless the log refers to the key.
        self._missed_since: dict[str, float] = {}
        node.calls.serve(STORE_KEYS, self._on_store)
        node.calls.serve(FETCH_KEYS, self._on_fetch)

    @property
    def _issuer_state(self) -> WorkloadIssuerState:
        return get_issuer_state(self._coordinator.state)

    # ---- key access on the leader --------------------------------------------------------------------------

    async def published(self) -> WorkloadIssuerState:
        """Return the issuer state once it has an active key, and a next key if one was requested.

        Raises `NotLeader`, `Unavailable` or `Conflict`.
        """
        deadline = self._clock() + _WAIT_S
        while self._issuer_state.now is None or not self._is_issuer_reported:
            await self._wait_for_reconcile(deadline)
        if self._issuer_state.is_new_wanted:
            await self._wait_for_reconcile(deadline)
        return self._issuer_state

    async def signer(self) -> tuple[WorkloadIssuerState, WorkloadPrivateKeys]:
        """Return the issuer state and the active private keys. Raises `NotLeader`, `Unavailable` or `Conflict`."""
        deadline = self._clock() + _WAIT_S
        while True:
            key = self._issuer_state.now
            keys = None if key is None else await self._keyring.get(key.id)
            if keys is not None and self._issuer_state.now == key and self._is_issuer_reported:
                return self._issuer_state, keys
            await self._wait_for_reconcile(deadline)

    async def _wait_for_reconcile(self, deadline: float) -> None:
        if not self._coordinator.is_leading:
            raise NotLeader(f"{self._node.node_id} is not the leader; nothing was signed")
        self._is_needed = True
        if not self._problem:  # After a failure, waiting callers must not speed up the retries.
            self._wake.set()
        try:
            async with asyncio.timeout_at(deadline):
                await self._reconciled.wait()
        except TimeoutError:
            reason = self._problem or "they are still being created"
            raise Unavailable(f"the leader has no workload identity keys: {reason}") from None

    # ---- reconciliation ------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Reconcile the local keys with the replicated state, until cancelled."""
        loop, reconciled_at = asyncio.get_running_loop(), float("-inf")
        while True:
            await until_beat(RECONCILE_INTERVAL_S, unless=self._wake)
            if loop.time() - reconciled_at < _MIN_INTERVAL_S:
                await asyncio.sleep(_MIN_INTERVAL_S)
            self._wake.clear()
            reconciled, self._reconciled = self._reconciled, asyncio.Event()
            try:
                await self._reconcile()
            except ThaiyyalError as error:
                if error.message != self._problem:
                    log.warning(
                        "could not update the workload identity keys; will retry",
                        extra={"event": "names.keys_wait", "reason": error.message},
                    )
                self._problem = error.message
            reconciled.set()
            reconciled_at = loop.time()

    async def _reconcile(self) -> None:
        if self._node.watch.leader_id is None:
            return
        if not self._is_issuer_reported:
            await self._report_issuer()
        required = self._required_key_ids()
        lost = [
            id
            for id in required
            if await self._keyring.get(id) is None and await self._is_lost_after_fetch(id)
        ]
        if self._node.partition.number:
            await self._request_first_key()
        elif self._coordinator.is_leading:
            await self._advance_rotation(lost)
        self._missed_since = {id: at for id, at in self._missed_since.items() if id in required}
        self._problem = "the voters that store them are unreachable" if self._missed_since else ""
        await self._delete_unused()

    async def _request_first_key(self) -> None:
        """Make `default` create a key if a step waits for one."""
        is_needed, self._is_needed = self._is_needed, False
        if is_needed and self._issuer_state.now is None:
            calls, name = self._node.partition_calls, self._node.partition.name
            await calls.call(DEFAULT_PARTITION, PUBLISHED, b"", timeout_s=_WAIT_S)
            await calls.call(name, UPDATE_SHARED_DATA, encode(False), timeout_s=_WAIT_S)

    def _voters(self) -> list[str]:
        """Return the voters that may hold keys, leader first. Removed members are excluded even if they can
        still vote.
        """
        voters = self._node.full_voters() - self._coordinator.state.membership.removed.keys()
        return sorted(voters, key=lambda voter: (voter != self._node.watch.leader_id, voter))

    def _required_key_ids(self) -> list[str]:
        key_ids = self._issuer_state.private_key_ids()
        return key_ids if key_ids and self._node.node_id in self._node.voters() else []

    async def _report_issuer(self) -> None:
        """Report the issuer URL once per node start, so that a change of leader does not change the issuer."""
        node, configured = self._node, self._node.names.issuer
        if configured or self._issuer_state.issuer_node == node.node_id:
            request = ReportWorkloadIssuer(configured or node.api_url(), "" if configured else node.node_id)
            await node.call_leader(request)
        self._is_issuer_reported = True

    async def _is_lost_after_fetch(self, id: str) -> bool:
        """Try to fetch a key from other voters, and return whether it is lost. Raises `Unavailable` if storing it
        fails.
        """
        is_certain = True
        sources = [(self._node, voter) for voter in self._voters() if voter != self._node.node_id]
        default = self._node.partitions.contexts.get(DEFAULT_PARTITION)
        if self._node.partition.number and default is not None and default.watch.leader_id is not None:
            sources.insert(0, (default, default.watch.leader_id))
        for node, voter in sources:
            try:
                keys = await _parse_keys(
                    await node.calls.call(voter, FETCH_KEYS, id.encode(), timeout_s=_CALL_S)
                )
            except ThaiyyalError as error:
                is_certain = is_certain and isinstance(error, NotFound)
                continue
            if keys.id == id:
                self._missed_since.pop(id, None)
                await self._keyring.put(keys)
                return False
        return is_certain or self._clock() - self._missed_since.setdefault(id, self._clock()) > _LOST_AFTER_S

    async def _delete_unused(self) -> None:
        """Delete the keys that no longer sign, and all keys if this node is no longer a voter."""
        now, required, ids = self._clock(), self._required_key_ids(), self._keyring.ids
        self._retained_until = {
            id: now if id in required else self._retained_until.get(id, now + _UNREFERENCED_GRACE_S)
            for id in ids
        }
        expired = [id for id, until in self._retained_until.items() if until < now]
        if expired:
            await self._coordinator.commands.read_barrier()  # A lagging replica would delete an upcoming key.
            for id in expired:
                if id not in self._required_key_ids():
                    await self._keyring.drop(id)

    # ---- rotation on the leader ----------------------------------------------------------------------------

    async def _advance_rotation(self, lost: list[str]) -> None:
        leader, settings = self._coordinator, self._node.names
        if not self._issuer_state.revision and not self._is_needed:
            return
        up_s = self._clock() - self._started_at
        step = next_step(self._issuer_state, leader.cluster_clock.now(), settings, uptime_s=up_s, lost=lost)
        if step is not None:
            if lost:
                log.error(
                    "no voter has a required workload identity key; switching to the next key without "
                    "advance publication",
                    extra={"event": "names.key_lost", "keys": lost},
                )
            await self._propose(step)
        if needs_new_key(self._issuer_state, leader.cluster_clock.now(), settings, is_needed=self._is_needed):
            await self._publish_new()
        self._is_needed = False

    async def _publish_new(self) -> None:
        node, leader, issuer_state = self._node, self._coordinator, self._issuer_state
        # A voter may have been revoked since.
        if self._new is None or self._new_for != issuer_state.revision:
            self._new, self._new_for = (
                await asyncio.to_thread(WorkloadPrivateKeys.generate),
                issuer_state.revision,
            )
        keys = self._new
        await self._store(keys)
        await self._distribute(keys)
        issuer_state = replace(issuer_state, domain=issuer_state.domain or node.cluster_id)
        if not issuer_state.issuer:
            configured = node.names.issuer
            issuer_state = replace(
                issuer_state,
                issuer=configured or node.api_url(),
                issuer_node="" if configured else node.node_id,
            )
        key = keys.public(issuer_state.domain, node.names.life_s, leader.consensus_wall_time())
        await self._propose(with_key(issuer_state, key, leader.cluster_clock.now()))
        self._new = None

    async def _distribute(self, keys: WorkloadPrivateKeys) -> None:
        """Send the keys to the voters, and return once a majority has them. Raises `Unavailable`.

        The other voters fetch them when the log refers to them.
        """
        others = [voter for voter in self._voters() if voter != self._node.node_id]
        witnesses = len(self._node.witnesses())
        lacking = (len(others) + witnesses + 1) // 2
        calls = [asyncio.create_task(self._send_keys(voter, keys), name="names.keep") for voter in others]
        reason = ""
        try:
            for next_result in asyncio.as_completed(calls):
                failure = await next_result
                reason = failure or reason
                lacking -= not failure
                if not lacking:
                    return
        finally:
            for call in calls:
                call.cancel()
        if lacking > witnesses:
            raise Unavailable(f"could not store the new key on a majority of the voters: {reason}")

    async def _send_keys(self, voter: str, keys: WorkloadPrivateKeys) -> str:
        """Send the keys to one voter. Return the error message, or "" on success."""
        try:
            await self._node.calls.call(voter, STORE_KEYS, keys.pem(), timeout_s=_CALL_S)
        except ThaiyyalError as error:
            return f"{voter}: {error.message}"
        return ""

    async def _propose(self, issuer_state: WorkloadIssuerState) -> None:
        await self._coordinator.commands.propose(
            SetWorkloadIssuerState(issuer_state), size=1200 * len(issuer_state.published())
        )
        log.info(
            "the workload identity keys have changed",
            extra={
                "event": "names.keys_changed",
                "signs": issuer_state.now and issuer_state.now.id,
                "published": [key.id for key in issuer_state.published()],
            },
        )

    # ---- requests from other voters ------------------------------------------------------------------------

    async def _store(self, keys: WorkloadPrivateKeys) -> None:
        if keys.id not in self._keyring.ids:
            if len(self._keyring.ids) >= keys_max:
                raise Unavailable(f"{self._node.node_id} has too many keys (limit: keys_max={keys_max})")
            await self._keyring.put(keys)
        self._retained_until[keys.id] = self._clock() + _UNREFERENCED_GRACE_S

    async def _on_store(self, caller: str, payload: bytes) -> bytes:
        if caller != self._node.watch.leader_id:
            raise Unavailable(f"{self._node.node_id} does not recognize {caller} as its leader")
        await self._store(await _parse_keys(payload))
        return b""

    def _may_vote_in_other_partition(self, id: str) -> bool:
        member = self._coordinator.state.membership.members.get(id)
        if member is None or self._node.partition.number or not self._node.partitions.directory.partitions:
            return False
        return member.role == "voter" and not site_of(member.labels).is_witness

    async def _on_fetch(self, caller: str, payload: bytes) -> bytes:
        """Return the private keys whose ID is in `payload`, if the caller is a voter and not a witness."""
        await self._coordinator.commands.read_barrier()
        if caller not in self._voters() and not self._may_vote_in_other_partition(caller):
            raise Forbidden(
                f"{caller} cannot receive workload identity keys, because it is not a voter or is a witness"
            )
        keys = await self._keyring.get(payload.decode(errors="replace"))
        if keys is None:
            raise NotFound("this node does not have the requested keys")
        log.info(
            "sending workload identity keys to a voter",
            extra={"event": "names.key_given", "to": caller, "key": keys.id},
        )
        return keys.pem()


async def _parse_keys(pem: bytes) -> WorkloadPrivateKeys:
    try:
        return await asyncio.to_thread(WorkloadPrivateKeys.from_pem, pem)
    except ValueError as error:
        raise RequestInvalid(f"the keys cannot be read: {error}") from None
