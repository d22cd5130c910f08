"""The websocket mesh: how the nodes of a cluster talk, except for gossip's datagrams.

One TCP port per node serves links (`/cluster/link`), gossip's streams (`/cluster/gossip`) and what others add with
`Mesh.add_route` (joining). A *link* is one websocket between a pair of nodes for one class of traffic (`raft`, `task`,
`api`), so that a big payload never delays a heartbeat. Not here: who is a member, certificates (`node/identity`), and
what the frames mean.

Read `mesh.py` first: who dials, who stays, who is told. Below it: `port.py` and `port_client.py` (the TCP port, and the
way to those of others), `link.py` (one connection), `outbox.py` (what waits to be sent), `liveness.py` (is the other
side there?), `wire.py` (bytes), `hello.py` (who may talk to whom), `glare.py` (both dialled). On top: `calls.py`
(requests and answers), `raft_transport.py`, `gossip_streams.py` (faces that the libraries ask for).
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
