"""Cluster membership, failure detection and node metadata, using SWIM with the Lifeguard extensions.

Read `core.py` first. Its `Membership` class is the whole protocol, without I/O.

- `table.py`: the member table and its state transitions.
- `prober.py`, `probe_order.py`, `remote_probes.py`, `distance.py`: the failure detector.
- `suspicion.py`, `awareness.py`: suspicion timeouts and local health.
- `broadcast.py`, `dissemination.py`: the queue of updates, and how often they are sent.
- `id_conflict.py`: detects another process with the same node id.
- `messages.py`, `codec.py`, `effects.py`: the wire format, and the core's output.
- `udp.py`: `Gossip`, the asyncio driver. It uses `stream.py` (TCP requests), `encryption.py` (AES-256-GCM),
  `dual_stack.py` (sockets) and `seeds.py` (joining).
- `meta.py`: the metadata that a node advertises. `settings.py`: all settings and limits.

Gossip only reports which members appear to be alive, and does not act on a failure. Leases and fencing decide whether a
late result is accepted. This package imports no other package of the project.
"""

from gossip.core import Membership
from gossip.effects import MemberEvent
from gossip.encryption import Keyring
from gossip.errors import GossipError, IdConflict, MetaTooLarge, SettingsInvalid, StreamFailed
from gossip.messages import Address, Member, NodeId, State
from gossip.meta import NodeMeta, decode_meta, encode_meta
from gossip.settings import GossipSettings
from gossip.stats import MembershipStats
from gossip.stream import Streams, TcpStreams
from gossip.table import MemberChange, MemberSnapshot
from gossip.udp import Gossip, GossipStats, GossipStatus

__all__ = [
    "Address",
    "Gossip",
    "GossipError",
    "GossipSettings",
    "GossipStats",
    "GossipStatus",
    "IdConflict",
    "Keyring",
    "Member",
    "MemberChange",
    "MemberEvent",
    "MemberSnapshot",
    "Membership",
    "MembershipStats",
    "MetaTooLarge",
    "NodeId",
    "NodeMeta",
    "SettingsInvalid",
    "State",
    "StreamFailed",
    "Streams",
    "TcpStreams",
    "decode_meta",
    "encode_meta",
]
