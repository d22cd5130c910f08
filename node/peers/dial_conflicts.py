"""Pure rules that choose between two connections to the same peer, such as when both sides dial at once.

The connection that the smaller node id dialled wins. However, a stale connection must not lock out a peer that has lost
its end. A new dial therefore replaces the existing connection if the peer has restarted (another `instance`), names the
connection that it lost (`without`), or also dialled the existing one.

There is no livelock. While the smaller node waits for the response to its hello, it defers its own response. The larger
node never defers, so the smaller node's hello is always answered, and the other right after it.
"""

from __future__ import annotations

from node.peers.hello import PeerHello


def defers_response(node_id: str, dialler: str) -> bool:
    """Return whether to wait for the response to our own hello before responding to the one from `dialler`."""
    return node_id < dialler


def existing_wins(*, node_id: str, outgoing: bool, link: str, instance: str, hello: PeerHello) -> bool:
    """Return whether the existing connection wins over an incoming `hello`. `outgoing` means that we dialled it."""
    if not outgoing or hello.instance != instance or hello.without == link:
        return False
    return node_id < hello.node_id


def newer_wins(*, node_id: str, peer: str, outgoing: bool) -> bool:
    """Return whether our accepted dial replaces a connection that came up meanwhile. `outgoing` describes that one."""
    return outgoing or node_id < peer
