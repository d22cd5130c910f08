"""A cluster for fault injection: hosts, nodes, clock and sync shims, and disks, all cleaned up on exit."""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from lab.disks import Disk, enter_private_mount_namespace
from lab.faults import LIKE_DISKS, NEED_DISKS, NEED_SHIM, single
from lab.layout import Layout
from lab.network import LabRefused, Network, network
from lab.nodes import ROOT, Nodes, NodeTrouble, wait_until
from lab.partitions import create_partitions, unhealthy_partitions
from lab.shims import Shim, build

OPTIONS: Final = (
    *("--slots", "1", "--allow-http", "--allow-private"),
    *("--limit", "sleep_after_s=0"),  # Every waiting execution leaves memory, however near its timer is.
)
FAR_LOG_ENTRIES: Final = 300  # a snapshot must reach another region before three newer ones have replaced it
WHOLE_S: Final = 60.0  # enough for two new voters in a row, each healthy for 10 s before it votes


@dataclass(frozen=True, slots=True)
class Cluster:
    """A running lab cluster.

    `left_out` maps the faults that this machine cannot inject to the reason. `milder` does the same for faults that it
    can inject only in part.
    """

    network: Network
    nodes: Nodes
    shims: dict[int, Shim] = field(default_factory=dict)
    disks: dict[int, Disk] = field(default_factory=dict)
    left_out: dict[str, str] = field(default_factory=dict)
    milder: dict[str, str] = field(default_factory=dict)
    layout: Layout | None = None
    partitions: list[str] = field(default_factory=list)  # empty if there is only `default`

    def wait_whole(self) -> None:
        """Wait until all nodes are up and fault tolerance is at its maximum. Raises `NodeTrouble`.

        If a region is permanently lost, wait only until the remaining nodes are up and have a leader.
        """
        gone = len(self.nodes.gone)
        losses = 0 if gone else (len(self.nodes.voters) - 1) // 2
        seen: dict[str, Any] = {}

        def whole() -> bool:
            seen.update(self.nodes.view() or {})
            if seen and self.partitions:
                seen["unhealthy_partitions"] = unhealthy_partitions(self.nodes)
            return bool(
                seen
                and not seen.get("unhealthy_partitions")
                and seen["losses_survived"] >= losses
                and seen["members_up"] == len(self.nodes.all)
                and seen["members"] <= len(self.nodes.all) + gone
            )

        try:
            wait_until(whole, WHOLE_S, "the cluster is not whole", self.nodes.voters[0])
        except NodeTrouble as error:
            raise NodeTrouble(f"{error}\n{seen}") from None

    def stop(self) -> list[str]:
        """Stop all nodes as a service manager would, and return a message for each unclean exit."""
        ended = [(node, node.stop()) for node in self.nodes.all if node.runs]
        return [
            f"node {node.host} ended with status {status}:\n{node.log_end(5)}"
            for node, status in ended
            if status
        ]


@contextlib.contextmanager
def cluster(
    directory: Path,
    *,
    voters: int,
    workers: int,
    faults: Collection[str],
    seed: int,
    broken: str = "none",
    layout: Layout | None = None,
    partitions: int = 1,
) -> Iterator[Cluster]:
    """Yield a healthy cluster to which the steps are deployed. Raises `LabRefused` or `NodeTrouble`.

    SIGTERM ends the block like Ctrl-C. Both signals also work in a background job.
    """
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    directory.mkdir(parents=True, exist_ok=True)
    left_out: dict[str, str] = {}
    faults = single(faults)
    library = build(directory) if NEED_SHIM & set(faults) else None
    if library is None:
        left_out |= dict.fromkeys(NEED_SHIM & set(faults), "there is no C compiler")
    wants_disks = (NEED_DISKS | LIKE_DISKS) & set(faults)
    if wants_disks:
        enter_private_mount_namespace()
    with contextlib.ExitStack() as stack:
        net = stack.enter_context(network(voters + workers + 1, seed=seed))
        if layout is not None:
            net.spread(
                dict(enumerate([*layout.places(workers), layout.names[-1]], start=1)), layout.round_trips()
            )
        nodes = Nodes(
            net,
            directory,
            voters=voters,
            workers=workers,
            step_options=OPTIONS,
            witness=layout.witness if layout else "",
            broken=broken,
        )
        made = Cluster(net, nodes, left_out=left_out, layout=layout)
        if wants_disks:
            try:
                for node in nodes.all:
                    made.disks[node.host] = disk = Disk(node.directory, directory / f"node{node.host}.img")
                    stack.callback(disk.close)
            except LabRefused as error:
                left_out |= {name: str(error) for name in NEED_DISKS & wants_disks}
                made.milder.update(
                    dict.fromkeys(LIKE_DISKS & wants_disks, f"what was not synced stays: {error}")
                )
        stack.callback(nodes.close)
        for node in (*nodes.all, nodes.spare):
            if not node.is_witness:
                node.options += ["--labels", f"host={node.host}"]
            if layout is not None:
                node.has_session = True
                node.env["LAB_LOG_ENTRIES"] = str(FAR_LOG_ENTRIES)
            if library is not None:
                made.shims[node.host] = shim = Shim(library, directory / f"shim{node.host}")
                node.env |= shim.env
        nodes.form()
        nodes.all[0].apply(sorted((ROOT / "jepsen-style" / "steps").glob("*.py")))
        made.wait_whole()
        if partitions > 1:
            made.partitions.extend(create_partitions(nodes, partitions, layout))
            made.wait_whole()
        yield made
