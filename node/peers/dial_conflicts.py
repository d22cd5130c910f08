"""Both sides dialled, or one dials while the other believes that a link is there: which one stays. Pure.

The rule: of two links, the one dialled by the smaller node id stays. Around it: a peer that lost its end of a link must
not be kept out by the other side's belief in it. So a restarted process (another `instance`) and a dialler that names
the link that it lost (`without`) replace what is there; and whoever dialled the link that is there may dial it anew.

No livelock: while a smaller node waits for the answer to its own hello it holds back its answer to the other's hello,
never the other way round; so the smaller one's hello is always answered, and the larger one's right after it.
"""

from __future__ import annotations

from node.peers.hello import PeerHello


def defers_response(node_id: str, dialler: str) -> bool:
    """While our own hello to `dialler` is on its way, do we wait for its answer before we answer theirs?"""
    return node_id < dialler


def existing_wins(*, node_id: str, outgoing: bool, link: str, instance: str, hello: PeerHello) -> bool:
    """Does the link that is there (dialled by us: `outgoing`) stay, and the newcomer with `hello` go?"""
    if not outgoing or hello.instance != instance or hello.without == link:
        return False
    return node_id < hello.node_id


def newer_wins(*, node_id: str, peer: str, outgoing: bool) -> bool:
    """Our own dial was welcomed while another link came up (dialled by us: `outgoing`): does the new one stay?"""
    return outgoing or node_id < peer
