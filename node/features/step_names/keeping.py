"""What a voter does about the keys: it has those that sign now and next, and while it leads takes the steps of
rotation.py.

A new key is on the disks of a majority before the log names it, so whoever leads next has it or can ask for it. Keys
travel between voters over their mutual TLS, and nowhere else. A witness gets none: it counts for that majority only
when too few of the others answer, as when a region is lost.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from msgspec.structs import replace

from node.beat import until_beat
from node.cluster.background import Around
from node.coordinator.coordinator import Coordinator
from node.errors import Forbidden, NotFound, NotLeader, RequestInvalid, ThaiyyalError, Unavailable
from node.features.step_names.issuing import PrivateKeys
from node.features.step_names.keyring import Keyring
from node.features.step_names.questions import GIVE, KEEP, TellIssuer
from node.features.step_names.rotation import next_step, wants_key, with_key
from node.features.step_names.state import LEVEL, Names, SetNames, names_of

log = logging.getLogger(__name__)

LOOK_S: Final = 1.0
_BETWEEN_S: Final = 0.02  # two looks, however many wait
_CALL_S: Final = 3.0
_WAIT_S: Final = 5.0
"""For a key that can sign; then the asker is told to come again."""
_LOST_AFTER_S: Final = 10.0
"""For a voter that is away to bring a key which no other has."""
_UNNAMED_S: Final = 60.0
"""A key that the log has never named is kept so long: its entry may be under way."""
keys_max: Final = 32
"""On the disk of one voter."""


class Keeping:
    """Of one node with a replica. It does nothing until somebody has needed a name."""

    def __init__(self, node: Around, coordinator: Coordinator) -> None:
        self._node = node
        self._coordinator = coordinator
        self._keyring = Keyring(node.data_dir)
        self._clock = asyncio.get_running_loop().time
        self._started_at = self._clock()
        self._wake = asyncio.Event()
        self._looked = asyncio.Event()
        self._is_needed = False
        self._is_issuer_told = False
        self._problem = ""
        self._new: PrivateKeys | None = None  # made here, and not published yet
        self._new_for = 0  # at which revision
        self._kept_until: dict[str, float] = {}  # should the log not name them
        self._missed_since: dict[str, float] = {}
        node.calls.serve(KEEP, self._on_keep)
        node.calls.serve(GIVE, self._on_give)

    @property
    def _names(self) -> Names:
        return names_of(self._coordinator.state)

    # ---- for the leader -----------------------------------------------------------------------------------------

    async def published(self) -> Names:
        """With a key that signs, and a next one if that was asked for. Raises NotLeader, Unavailable, Conflict."""
        self._coordinator.check_level(LEVEL)
        deadline = self._clock() + _WAIT_S
        while self._names.now is None or not self._is_issuer_told:
            await self._next_look(deadline)
        if self._names.is_new_wanted:
            await self._next_look(deadline)
        return self._names

    async def signer(self) -> tuple[Names, PrivateKeys]:
        """The keys that sign at this moment. Raises NotLeader, Unavailable, Conflict."""
        self._coordinator.check_level(LEVEL)
        deadline = self._clock() + _WAIT_S
        while True:
            key = self._names.now
            keys = None if key is None else await self._keyring.get(key.id)
            if keys is not None and self._names.now == key and self._is_issuer_told:
                return self._names, keys
            await self._next_look(deadline)

    async def _next_look(self, deadline: float) -> None:
        if not self._coordinator.is_leading:
            raise NotLeader(f"{self._node.node_id} does not lead; nothing was signed")
        self._is_needed = True
        if not self._problem:  # else the next look comes by itself, and no sooner for many who wait
            self._wake.set()
        try:
            async with asyncio.timeout_at(deadline):
                await self._looked.wait()
        except TimeoutError:
            why = self._problem or "they are being made"
            raise Unavailable(f"the leader has no keys for the names of steps: {why}") from None

    # ---- again and again ----------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Until cancelled."""
        loop, looked_at = asyncio.get_running_loop(), float("-inf")
        while True:
            await until_beat(LOOK_S, unless=self._wake)
            if loop.time() - looked_at < _BETWEEN_S:
                await asyncio.sleep(_BETWEEN_S)
            self._wake.clear()
            looked, self._looked = self._looked, asyncio.Event()
            try:
                await self._look()
            except ThaiyyalError as error:
                if error.message != self._problem:
                    log.warning(
                        "the keys of steps' names are not as they should be; it will be tried again",
                        extra={"event": "names.keys_wait", "reason": error.message},
                    )
                self._problem = error.message
            looked.set()
            looked_at = loop.time()

    async def _look(self) -> None:
        if self._coordinator.cluster_level() < LEVEL or self._node.watch.leader_id is None:
            return
        if not self._is_issuer_told:
            await self._tell_issuer()
        wanted = self._wanted()
        lost = [id for id in wanted if await self._keyring.get(id) is None and await self._is_lost(id)]
        if self._coordinator.is_leading:
            await self._lead(lost)
        self._missed_since = {id: at for id, at in self._missed_since.items() if id in wanted}
        self._problem = "the voters that have them are away" if self._missed_since else ""
        await self._tidy()

    def _voters(self) -> list[str]:
        """The leader first. One that was removed may have its vote for a moment longer."""
        voters = self._node.full_voters() - self._coordinator.state.membership.removed.keys()
        return sorted(voters, key=lambda voter: (voter != self._node.watch.leader_id, voter))

    def _wanted(self) -> list[str]:
        kept = self._names.kept()
        return kept if kept and self._node.node_id in self._node.voters() else []

    async def _tell_issuer(self) -> None:
        """Once for each start, so that a change of leader changes no issuer."""
        node, chosen = self._node, self._node.names.issuer
        if chosen or self._names.issuer_node == node.node_id:
            told = TellIssuer(chosen or node.api_url(), "" if chosen else node.node_id)
            await node.ask(told)
        self._is_issuer_told = True

    async def _is_lost(self, id: str) -> bool:
        """Get it from another voter, if one has it. Raises Unavailable when it cannot be kept."""
        is_certain = True
        for voter in self._voters():
            if voter == self._node.node_id:
                continue
            try:
                keys = await _read(await self._node.calls.call(voter, GIVE, id.encode(), timeout_s=_CALL_S))
            except ThaiyyalError as error:
                is_certain = is_certain and isinstance(error, NotFound)
                continue
            if keys.id == id:
                self._missed_since.pop(id, None)
                await self._keyring.put(keys)
                return False
        return is_certain or self._clock() - self._missed_since.setdefault(id, self._clock()) > _LOST_AFTER_S

    async def _tidy(self) -> None:
        """A key that signs nothing any more, or is here without a vote, is removed."""
        now, wanted, ids = self._clock(), self._wanted(), self._keyring.ids
        self._kept_until = {
            id: now if id in wanted else self._kept_until.get(id, now + _UNNAMED_S) for id in ids
        }
        over = [id for id, until in self._kept_until.items() if until < now]
        if over:
            await self._coordinator.read_barrier()  # a replica that is behind would remove what is to come
            for id in over:
                if id not in self._wanted():
                    await self._keyring.drop(id)

    # ---- while this node leads ----------------------------------------------------------------------------------

    async def _lead(self, lost: list[str]) -> None:
        leader, times = self._coordinator, self._node.names
        if not self._names.revision and not self._is_needed:
            return
        up_s = self._clock() - self._started_at
        step = next_step(self._names, leader.cluster_clock.now(), times, up_s=up_s, lost=lost)
        if step is not None:
            if lost:
                log.error(
                    "no voter has a key of steps' names; its successor signs without notice",
                    extra={"event": "names.key_lost", "keys": lost},
                )
            await self._propose(step)
        if wants_key(self._names, leader.cluster_clock.now(), times, is_needed=self._is_needed):
            await self._publish_new()
        self._is_needed = False

    async def _publish_new(self) -> None:
        node, leader, names = self._node, self._coordinator, self._names
        if self._new is None or self._new_for != names.revision:  # a voter may have been revoked since
            self._new, self._new_for = await asyncio.to_thread(PrivateKeys.make), names.revision
        keys = self._new
        await self._keep(keys)
        await self._spread(keys)
        names = replace(names, domain=names.domain or node.cluster_id)
        if not names.issuer:
            chosen = node.names.issuer
            names = replace(
                names, issuer=chosen or node.api_url(), issuer_node="" if chosen else node.node_id
            )
        key = keys.public(names.domain, node.names.life_s, leader.judged_wall())
        await self._propose(with_key(names, key, leader.cluster_clock.now()))
        self._new = None

    async def _spread(self, keys: PrivateKeys) -> None:
        """Returns when a majority has them; the others ask when the log names them. Raises Unavailable."""
        others = [voter for voter in self._voters() if voter != self._node.node_id]
        witnesses = len(self._node.witnesses())
        lacking = (len(others) + witnesses + 1) // 2
        calls = [asyncio.create_task(self._hand_over(voter, keys), name="names.keep") for voter in others]
        why = ""
        try:
            for call in asyncio.as_completed(calls):
                failure = await call
                why = failure or why
                lacking -= not failure
                if not lacking:
                    return
        finally:
            for call in calls:
                call.cancel()
        if lacking > witnesses:
            raise Unavailable(f"fewer than a majority of the voters keep a new key: {why}")

    async def _hand_over(self, voter: str, keys: PrivateKeys) -> str:
        """Why it does not have them; "" when it does."""
        try:
            await self._node.calls.call(voter, KEEP, keys.pem(), timeout_s=_CALL_S)
        except ThaiyyalError as error:
            return f"{voter}: {error.message}"
        return ""

    async def _propose(self, names: Names) -> None:
        await self._coordinator.propose(SetNames(names), size=1200 * len(names.published()))
        log.info(
            "the keys of steps' names have changed",
            extra={
                "event": "names.keys_changed",
                "signs": names.now and names.now.id,
                "published": [key.id for key in names.published()],
            },
        )

    # ---- for other voters ---------------------------------------------------------------------------------------

    async def _keep(self, keys: PrivateKeys) -> None:
        if keys.id not in self._keyring.ids:
            if len(self._keyring.ids) >= keys_max:
                raise Unavailable(f"{self._node.node_id} has too many keys (limit: keys_max={keys_max})")
            await self._keyring.put(keys)
        self._kept_until[keys.id] = self._clock() + _UNNAMED_S

    async def _on_keep(self, caller: str, payload: bytes) -> bytes:
        if caller != self._node.watch.leader_id:
            raise Unavailable(f"{self._node.node_id} does not know {caller} as its leader")
        await self._keep(await _read(payload))
        return b""

    async def _on_give(self, caller: str, payload: bytes) -> bytes:
        """`payload`: the id of a key."""
        await self._coordinator.read_barrier()
        if caller not in self._voters():
            raise Forbidden(
                f"{caller} has no vote, or is a witness, so it is not given the keys of steps' names"
            )
        keys = await self._keyring.get(payload.decode(errors="replace"))
        if keys is None:
            raise NotFound("these keys are not here")
        log.info(
            "a voter is given keys of steps' names",
            extra={"event": "names.key_given", "to": caller, "key": keys.id},
        )
        return keys.pem()


async def _read(pem: bytes) -> PrivateKeys:
    try:
        return await asyncio.to_thread(PrivateKeys.from_pem, pem)
    except ValueError as error:
        raise RequestInvalid(f"the keys cannot be read: {error}") from None
