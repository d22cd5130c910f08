"""Whether a node accepts starts, and what it says while it does not."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from node.beat import BEAT_S, until_beat
from node.identity.join_client import ADVICE_S
from node.links import LinkClass
from node.process.advice import Standing, advise
from node.process.assembly import Assembly
from node.process.failures import Cure, PeerFailed

log = logging.getLogger(__name__)

LOOK_S: Final = 0.5
"""Between two looks at whether the node is ready, for those whom it tells why not."""


async def keep_advising(node: Assembly, not_ready: Callable[[], str]) -> None:
    """Say what a node waits for that is not ready, and end one that waits in vain. Never returns."""
    loop, watch = asyncio.get_running_loop(), node.links.watch
    since, said, leader = loop.time(), "", watch.leader_id
    while True:
        reason = not_ready()
        if leader != watch.leader_id:  # what it waits for is another thing from here on
            since, leader = loop.time(), watch.leader_id
        if not reason or node.links.silence.reason:  # in a drill nobody is to mend anything
            since, said = loop.time(), ""
        elif loop.time() - since >= ADVICE_S:
            advice = advise(_standing(node, reason))
            if advice.is_final:
                raise PeerFailed(str(advice), Cure.DATA)
            if advice.about != said:
                said = advice.about
                log.warning(
                    "this node waits for others: %s",
                    advice.text,
                    extra={
                        "event": "node.waits",
                        "about": advice.about,
                        "what_to_type": "; ".join(advice.commands),
                    },
                )
        await until_beat(LOOK_S if reason else BEAT_S)


def lacks(node: Assembly) -> str:
    """What keeps a node that has started from accepting starts; "" for nothing."""
    links = node.links
    if links.silence.reason:
        return f"this node {links.silence.reason}"
    if links.watch.vicinity is not None and (cut_off := links.watch.vicinity.cut_off()):
        return cut_off
    leader = links.watch.leader_id
    if leader is None:
        found = links.neighbours.join_error
        return "no leader is known here" + (f" ({found})" if found else "")
    if leader == links.node_id:
        leads = node.voter is not None and node.voter.coordinator.is_leading
        return "" if leads else "this node begins to lead"
    return "" if links.mesh.is_up(leader, LinkClass.API) else f"no link to the leader {leader} yet"


def _standing(node: Assembly, reason: str) -> Standing:
    links, mesh = node.links, node.links.mesh
    log = node.voter.status() if node.voter is not None else None
    voters = log.voters if log is not None else {}
    places = links.neighbours.known_addresses()
    return Standing(
        node_id=links.node_id,
        data_dir=node.settings.data_dir.resolve(),
        command=node.settings.command,
        reason=reason,
        removed=mesh.is_removed,
        api=node.place.where_to_ask(),
        places=places,
        refused_at=[place for place in places if mesh.is_refused_by(place)],
        foreign=links.streams.foreign(),
        alone=len(links.neighbours.live()) <= 1,
        last_error=links.neighbours.last_error,
        silent={
            voter: address
            for voter, address in voters.items()
            if voter != links.node_id and not mesh.is_up(voter, LinkClass.RAFT)
        },
        voters=len(voters),
        is_spread=links.watch.vicinity is not None,
    )
