"""The first audit record of a restored or recovered cluster, which names the old cluster and its last record.

It is reported like an API call without a command. Every feature level supports that, so it also works on the state in
an older release's backup.
"""

from __future__ import annotations

import random
import time
from pathlib import Path
from typing import Literal

import msgspec

from node.api.auth.local_access import local_subject
from node.authorization.caller import LoggedCaller
from node.coordinator.run import commands as c
from node.coordinator.state.audit.audit_records import CLUSTER, DONE, ReportedCall
from node.coordinator.state.state import State


def origin_audit_command(
    state: State, action: Literal["restoreCluster", "recoverCluster"], cluster_id: str
) -> bytes:
    """Return the Raft command for the record, the last one before the first start. `cluster_id` is "" if unknown."""
    user = LoggedCaller(local_subject(), CLUSTER, "", "local")
    target = f"{cluster_id or 'an unknown cluster'} after record {state.audit.number}"
    report = c.ReportCalls("", [ReportedCall(user, action, target, DONE)])
    now = max(state.now, time.time())  # the same clock rule as at startup
    return c.encode(c.Batch(now, random.SystemRandom().random(), 0, [report], [(0, user)]))


class _ClusterFile(msgspec.Struct):
    cluster_id: str


def previous_cluster_id(data_dir: Path) -> str:
    """Return the cluster id in the identity that `recover` last moved aside, or "" if it cannot be read.

    This also finds the identity that an interrupted recovery moved.
    """
    moved = sorted(data_dir.glob("security.old-*"), key=lambda path: (len(path.name), path.name))
    try:
        return msgspec.json.decode((moved[-1] / "cluster.json").read_bytes(), type=_ClusterFile).cluster_id
    except IndexError, OSError, msgspec.DecodeError:
        return ""
