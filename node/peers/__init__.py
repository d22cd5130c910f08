"""The websocket mesh, which carries all traffic between nodes except gossip datagrams.

Each node has one TCP port for peer connections (`/cluster/link`), gossip streams (`/cluster/gossip`), and routes added
with `Mesh.add_route`, such as joining. A *peer connection* is one websocket between two nodes for one traffic class
(`raft`, `task` or `api`), so that a large payload never delays a heartbeat. This package does not handle membership,
certificates (`node/identity`) or the meaning of frames.

Start with `mesh.py`, which is the interface to the connections. It builds on:

    dialler.py, acceptor.py  outgoing and incoming connections
    connection_table.py      the current connections and their handlers
    access.py                removed members, replaced CAs and simulated partitions
    background.py            background tasks
    port.py, port_client.py  the cluster port's server and client
    connection.py            one peer connection
    send_queue.py            its outgoing frames
    liveness.py              its failure detection
    wire.py                  message framing
    hello.py                 the handshake
    dial_conflicts.py        resolution of simultaneous dials
    admission.py             admission of peers just after startup

`rpc.py` adds requests and responses on top. `raft_transport.py` and `gossip_streams.py` adapt the mesh to the Raft and
gossip libraries.
"""

from node.peers.gossip_streams import MeshStreams
from node.peers.mesh import Mesh
from node.peers.raft_transport import MeshTransport
from node.peers.rpc import PeerRpc
from node.peers.settings import PeerSettings, TrafficClass
from node.peers.status import MeshStats, PeerConnectionStatus

__all__ = [
    "Mesh",
    "MeshStats",
    "MeshStreams",
    "MeshTransport",
    "PeerConnectionStatus",
    "PeerRpc",
    "PeerSettings",
    "TrafficClass",
]
