"""The leader's part in trust: it tells everybody what counts, and takes the steps of a replacement (rotation.py).

Where a replacement stands is replicated; what members have done of it they tell each new leader. A secret that nobody
uses yet may be lost with the leader that made it: the next one makes another.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import Callable
from typing import Final, Protocol

from msgspec.structs import replace

from node.beat import next_beat, until_beat
from node.cluster.facts import CallFace
from node.cluster.rotation import Seen, Standing, explain, is_moving, name_of, next_step
from node.cluster.signing import Signing
from node.cluster.trust_wire import FOLLOW, REMOVED_MAX, Follow, Trusted, decode, encode
from node.coordinator.state.members import Member
from node.coordinator.state.trust import Ring, Trust
from node.errors import Conflict, NotLeader, ThaiyyalError, Unavailable
from node.identity.identity import GOSSIP_KEY_BYTES
from node.identity.keeper import IdentityKeeper
from node.sites import site_of

log = logging.getLogger(__name__)

LOOK_S: Final = 1.0
GOSSIP_PATIENCE_S: Final = 2.0
"""For a member that is up and does not take a new gossip key; it can ask for it later."""
KEY_PATIENCE_S: Final = 10.0
"""For the key of a CA that another leader has made, to come from a voter that has it."""
HOLD_S_MAX: Final = 30.0


class TrustFace(Protocol):
    """`node.coordinator.coordinator.Coordinator`."""

    def members(self) -> list[Member]: ...

    def trust(self) -> Trust: ...

    async def set_trust(self, trust: Trust) -> None: ...

    def removed_since(self, at: float, count_max: int) -> list[str]: ...


class Rotating:
    """On every node with a replica; of use while it leads. `run` in a task of the owner."""

    def __init__(
        self,
        *,
        keeper: IdentityKeeper,
        signing: Signing,
        calls: CallFace,
        coordinator: TrustFace,
        leads: Callable[[], bool],
        voters: Callable[[], frozenset[str]],
        cluster_time: Callable[[], float],
        clock: Callable[[], float] | None = None,
    ) -> None:
        self._keeper = keeper
        self._signing = signing
        self._coordinator = coordinator
        self._leads = leads
        self._voters = voters
        self._cluster_time = cluster_time
        self._clock = clock or asyncio.get_running_loop().time
        self._made: dict[bytes, bytes] = {}  # gossip keys of this leader, by name, until they are on its disk
        self._standings: dict[str, Standing] = {}
        self._since = (Trust(), 0.0)
        self._changed = asyncio.Event()
        self._news = asyncio.Event()
        calls.serve(FOLLOW, self._on_follow)

    def changed(self) -> None:
        """The replicated state has another trust, or other members: whoever waits for it is answered."""
        self._changed.set()
        self._changed = asyncio.Event()
        self._news.set()

    # ---- everybody follows --------------------------------------------------------------------------------------

    async def _on_follow(self, caller: str, payload: bytes) -> bytes:
        asked = decode(payload, Follow)
        self._check_leading()
        self._standings[caller] = Standing(
            tuple(asked.authorities), asked.issuer, tuple(asked.gossip), tuple(asked.held), asked.expires_at
        )
        self._news.set()
        until = next_beat(asyncio.get_running_loop(), min(max(asked.hold_s, 0.0), HOLD_S_MAX))
        try:
            async with asyncio.timeout_at(until):
                while self._coordinator.trust().revision == asked.revision:
                    await self._changed.wait()
        except TimeoutError:
            pass  # nothing new is an answer as well: the caller tells us again how it stands
        self._check_leading()
        return encode(self._told(asked.revision))

    def _check_leading(self) -> None:
        if not self._leads():
            raise NotLeader(f"{self._keeper.identity.node_id} does not lead")

    def _told(self, known_revision: int) -> Trusted:
        trust, identity = self._coordinator.trust(), self._keeper.identity
        known = self._gossip_keys()
        names = trust.gossip.accepted() or [name_of(key) for key in identity.gossip_keys]
        if names[0] not in known:
            raise Unavailable("the leader has to be told the gossip key in use itself")
        removed: list[str] = []
        if trust.revision != known_revision:
            # Of our own CA the certificates of earlier ones have ended; how long others live is not ours to know.
            since = 0.0 if identity.is_external else self._cluster_time() - 2 * self._signing.life_s
            removed = self._coordinator.removed_since(since, REMOVED_MAX)
        return Trusted(
            revision=trust.revision,
            authorities=trust.authority.accepted() or [identity.ca_cert, *identity.also_trusted],
            gossip_keys=[known[name] for name in names if name in known],
            removed=removed,
        )

    def _gossip_keys(self) -> dict[bytes, bytes]:
        return {**self._made, **{name_of(key): key for key in self._keeper.identity.gossip_keys}}

    # ---- steps --------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Until cancelled: while this node leads, go on with what is being replaced, whoever began it."""
        while True:
            self._news.clear()
            if not self._leads():
                self._standings.clear()
            else:
                try:
                    while await self._step():
                        pass
                except ThaiyyalError as error:
                    log.info(
                        "a step in the replacement of keys did not come about",
                        extra={"event": "security.rotation_waits", "reason": error.message},
                    )
                    await asyncio.sleep(LOOK_S / 4)
            await until_beat(LOOK_S, unless=self._news)

    async def _step(self) -> bool:
        trust, now = self._coordinator.trust(), self._clock()
        if (trust.authority, trust.gossip) != (self._since[0].authority, self._since[0].gossip):
            self._since = (trust, now)
        if not (is_moving(trust.gossip) or is_moving(trust.authority)):
            return False
        waited_s = now - self._since[1]
        gossip, authority = trust.gossip, trust.authority
        lost = gossip.next and gossip.next not in self._gossip_keys()
        if not gossip.before and (gossip.again or lost):
            gossip = self._next_gossip(gossip)
        lost = authority.next and not self._signing.holds(authority.next) and waited_s > KEY_PATIENCE_S
        if self._keeper.identity.is_external:
            authority = replace(authority, again=False)  # whom an own PKI certifies is its operator's affair
        elif not authority.before and (authority.again or lost):
            authority = self._next_authority(authority)
        if (gossip, authority) != (trust.gossip, trust.authority):
            await self._take(replace(trust, revision=trust.revision + 1, gossip=gossip, authority=authority))
            return True
        step = next_step(trust, self.seen(), patience_over=waited_s > GOSSIP_PATIENCE_S)
        if step is not None:
            await self._take(step)
        return step is not None

    async def _take(self, step: Trust) -> None:
        await self._coordinator.set_trust(step)
        log.info(
            "a step in the replacement of keys is taken",
            extra={
                "event": "security.rotation_step",
                "revision": step.revision,
                "ca": _stage(step.authority),
                "gossip": _stage(step.gossip),
            },
        )

    def _next_gossip(self, ring: Ring) -> Ring:
        key = secrets.token_bytes(GOSSIP_KEY_BYTES)
        self._made = {name_of(key): key}
        return replace(ring, now=ring.now or name_of(self._keeper.identity.gossip_keys[0])).begin(
            name_of(key)
        )

    def _next_authority(self, ring: Ring) -> Ring:
        made = self._signing.make_authority()
        return replace(ring, now=ring.now or self._keeper.identity.ca_cert).begin(made)

    # ---- what operators ask -------------------------------------------------------------------------------------

    async def replace_ca(self, *, finish: bool) -> str:
        """Begin, or go on without members that are away; where it stands. Asked twice it is one replacement."""
        trust = self._coordinator.trust()
        if self._keeper.identity.is_external:
            raise Conflict(
                "this cluster has certificates of your own PKI: put the new CA into the file of --tls-ca on every "
                "node, beside the old one, then replace the certificates, then take the old CA out"
            )
        ring = trust.authority
        if ring.next or ring.before:
            if finish and not trust.hurry:
                await self._take(replace(trust, revision=trust.revision + 1, hurry=True))
        elif finish:
            raise Conflict("no CA is being replaced; `thaiyyal-node cert rotate-ca` begins it")
        else:
            ring = self._next_authority(ring)
            await self._take(replace(trust, revision=trust.revision + 1, authority=ring, hurry=False))
        return self.explain()

    async def replace_gossip_keys(self) -> str:
        """Begin; a replacement that is going on goes on."""
        trust = self._coordinator.trust()
        if not trust.gossip.next and not trust.gossip.before:
            ring = self._next_gossip(trust.gossip)
            await self._take(replace(trust, revision=trust.revision + 1, gossip=ring))
        return self.explain()

    # ---- looking ------------------------------------------------------------------------------------------------

    def seen(self) -> list[Seen]:
        """Every member with what it said last."""
        voters = self._voters()
        return [
            Seen(
                member.id,
                member.up,
                member.id in voters,
                self._standings.get(member.id),
                site_of(member.labels).is_witness,
            )
            for member in self._coordinator.members()
        ]

    def expires_at(self, node_id: str) -> float | None:
        """When a member's certificate ends; None when it has not said so."""
        standing = self._standings.get(node_id)
        return standing.expires_at if standing is not None else None

    def explain(self) -> str:
        """What is being replaced, and who holds it up; "" when nothing is."""
        return explain(self._coordinator.trust(), self.seen())


def _stage(ring: Ring) -> str:
    return "spreads" if ring.next else "in use" if ring.before else "steady"
