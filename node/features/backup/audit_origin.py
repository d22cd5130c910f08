"""The first record in the audit log of a cluster that goes on from another one: from which, and behind which record.

It is told like a call without a command, which every feature level knows: a state of an older release stays one.
"""

from __future__ import annotations

import random
import time
from pathlib import Path
from typing import Literal

import msgspec

from node.api.auth.local_access import local_subject
from node.caller import LoggedCaller
from node.coordinator.run import commands as c
from node.coordinator.state.audit.audit_records import CLUSTER, DONE, ReportedCall
from node.coordinator.state.state import State


def origin_audit_command(
    state: State, action: Literal["restoreCluster", "recoverCluster"], cluster_id: str
) -> bytes:
    """A Raft command, the last before the first start. `cluster_id` "": it is not known."""
    user = LoggedCaller(local_subject(), CLUSTER, "", "local")
    target = f"{cluster_id or 'an unknown cluster'} after record {state.audit.number}"
    report = c.ReportCalls("", [ReportedCall(user, action, target, DONE)])
    now = max(state.now, time.time())  # as the start takes it
    return c.encode(c.Batch(now, random.SystemRandom().random(), 0, [report], [(0, user)]))


class _ClusterFile(msgspec.Struct):
    cluster_id: str


def previous_cluster_id(data_dir: Path) -> str:
    """By the identity that `recover` has moved aside last, also before a kill. "": it cannot be read."""
    moved = sorted(data_dir.glob("security.old-*"), key=lambda path: (len(path.name), path.name))
    try:
        return msgspec.json.decode((moved[-1] / "cluster.json").read_bytes(), type=_ClusterFile).cluster_id
    except (IndexError, OSError, msgspec.DecodeError):
        return ""
