"""A Raft library: a replicated log that never loses an acknowledged entry.

It runs one group of 1, 3, 5 or 7 voters and any number of learners, and treats commands as opaque bytes. Start with
`driver.Raft` (how to use it) or `core.Core` (how it works).

- `core.py`: the protocol, without I/O. It turns events and time into writes, messages and effects. Its parts are
  `elections.py`, `leader_role.py`, `follower_role.py`, `reads.py`, `wan.py`, `slow_disk.py`, `log.py`, `progress.py`
  and `quorum.py`.
- `messages.py`, `transport.py`: the wire format, and the delivery of frames.
- `storage_api.py`: the storage interfaces, implemented by `journal.py` and `snapshots.py`.
- `driver.py`: runs the core on asyncio, with `proposals.py`, `readers.py`, `snapshot_manager.py` and `membership.py`.
- `machine.py`: the state machine interface, events and status.
- `recovery.py`: rebuilds a core from disk. `workers.py`: threads for disk I/O.
- `settings.py`, `errors.py`.

The application decides who may join and provides the state machine. Its `Transport` handles addresses and encryption.
"""

from raft.driver import Raft
from raft.effects import ConfigChanged, DiskSlow, Role, RoleChanged
from raft.machine import Event, LeaderReady, NodeStopped, RaftStatus, StateMachine
from raft.settings import Settings
from raft.storage_api import Config, NodeId
from raft.transport import MemoryNetwork, NoTransport, TcpTransport, Transport

__all__ = [
    "Config",
    "ConfigChanged",
    "DiskSlow",
    "Event",
    "LeaderReady",
    "MemoryNetwork",
    "NoTransport",
    "NodeId",
    "NodeStopped",
    "Raft",
    "RaftStatus",
    "Role",
    "RoleChanged",
    "Settings",
    "StateMachine",
    "TcpTransport",
    "Transport",
]
