"""Runs one cell: a period of clients and faults, then healing and final checks. The cluster may be reused."""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import random
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from workloads.base import Run, Workload
from workloads.decisions import Decisions, StandsStill
from workloads.verdicts import UNKNOWN, judge

from lab.api import Api
from lab.availability import gaps, probe, probe_nodes, served, slowest_s
from lab.cluster import Cluster
from lab.faults import AFTER_GONE, GONE, Field, single, stops_all, strike
from lab.health import Health, find_leaks, read_health
from lab.nodes import NodeTrouble
from lab.partitions import (
    COPY_S,
    MOVES,
    finish_moves,
    judge_moves,
    move_repeatedly,
    moves_in,
    replica_folders,
    wait_for_second_copy,
)
from lab.record import Recorder, read_history
from lab.replicas import differences
from lab.report import page
from tests.support.servers.ledger import Ledger, ledger

SETTLE_S: Final = 1.0
PAUSE_S: Final = (0.5, 2.0)
# share of the run time; in a 600 s run, the autopilot then has time to give up the lost voters
GONE_AT: Final = (0.3, 0.45)


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The workloads and faults of a cell. `every_s` is the interval between faults, or 0 for back to back."""

    workloads: Mapping[str, type[Workload]]
    faults: Sequence[str]
    time_s: float
    seed: int
    every_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Outcome:
    """The verdicts by workload, and summary figures. An empty list means that the guarantee held."""

    verdicts: dict[str, list[str]]
    figures: dict[str, Any]


def run_cell(cluster: Cluster, directory: Path, plan: Plan) -> Outcome:
    """Run the plan and leave the cluster healed. Raises `NodeTrouble`.

    The results go to history.jsonl, verdicts.json, and report.html in `directory`.
    """
    directory.mkdir(parents=True, exist_ok=True)
    cluster.wait_whole()
    nodes = cluster.nodes
    before = [read_health(node) for node in nodes.all]
    logs = {node.log_path: node.log_path.stat().st_size for node in nodes.all}
    recorder = Recorder(directory / "history.jsonl")
    net = cluster.network
    about = f"{len(nodes.voters)} voters, {len(nodes.workers)} workers, {plan.time_s:g} s, seed {plan.seed}; "
    about += f"{cluster.layout.words()}; " if cluster.layout else ""
    about += f"faults: {', '.join(plan.faults) or 'none'}"
    stands_still = False
    trouble: BaseException | None = None
    try:
        with ledger(host=net.address(net.client)) as sink:
            asyncio.run(_run_workloads(cluster, plan, recorder, sink))
    except* StandsStill:
        stands_still = True
    except* NodeTrouble as troubles:
        trouble = troubles
    finally:
        recorder.close()
    while isinstance(trouble, ExceptionGroup):
        trouble = trouble.exceptions[0]
    if trouble is not None and not stands_still:
        raise trouble
    events = read_history(directory / "history.jsonl")
    parts = {name: [event for event in events if event["workload"] == name] for name in plan.workloads}
    if stands_still:
        verdicts = {
            name: [f"{UNKNOWN}the cluster stood still, and the run was ended"] for name in plan.workloads
        }
        verdicts[Decisions.name] = judge(Decisions, parts[Decisions.name])
    else:
        verdicts = {name: judge(kind, parts[name]) for name, kind in plan.workloads.items()}
        verdicts |= _final_checks(cluster, before)
        if cluster.partitions:
            verdicts[MOVES] = judge_moves(moves_in(events))
    verdicts["logs"] = [
        f"there is a traceback in {path}: {found[-1500:]}"
        for path, begin in logs.items()
        # after an abort, steps fail to reach the ledger
        if not stands_still and (found := _traceback(path, begin))
    ]
    figures = figures_of(events)
    figures["seen"] = {name: kind.seen(parts[name]) for name, kind in plan.workloads.items()}
    if cluster.partitions:
        figures["seen"][MOVES] = Counter(move["phase"] for move in moves_in(events))
    (directory / "verdicts.json").write_text(json.dumps({"verdicts": verdicts, "figures": figures}, indent=1))
    (directory / "report.html").write_text(
        page(events, verdicts, title="A cluster, broken on purpose", about=about, regions=net.regions)
    )
    return Outcome(verdicts, figures)


async def _run_workloads(cluster: Cluster, plan: Plan, recorder: Recorder, sink: Ledger) -> None:
    """Run clients and faults concurrently, then heal the cluster and let the workloads do their final reads."""
    nodes = cluster.nodes
    hosts = [node.host for node in nodes.all]
    tenant = f"seed{plan.seed}"
    api = Api(lambda host: nodes.at(host).api, lambda host: nodes.at(host).token(), tenant=tenant)
    run = Run(api, recorder, hosts, sink, plan.seed, len(nodes.voters), cluster.shims, gone=nodes.gone)
    if cluster.layout is not None:
        run.regions = {cluster.network.address(host): name for host, name in cluster.network.regions.items()}
        run.working = cluster.layout.working
    field = Field(cluster.network, nodes, recorder, random.Random(plan.seed), cluster.shims, cluster.disks)
    run.stalls = field.stalls
    possible = [name for name in single(plan.faults) if name not in cluster.left_out]
    workloads = [kind() for kind in plan.workloads.values()]
    access = {"name": "probe", "role": "author", "tenant": "probe"}
    run.addresses = [node.api for node in nodes.all]
    run.token = nodes.all[0].ask("POST", "/v1/access/tokens", access)["text"]
    run.package = nodes.all[0].ask("GET", "/v1/packages/project-lab")
    try:
        async with asyncio.TaskGroup() as tasks:
            for workload in workloads:
                for number in range(workload.clients):
                    tasks.create_task(workload.client(run, number), name=f"{workload.name}.{number}")
            tasks.create_task(probe_nodes(run), name="knock")
            tasks.create_task(probe(run, run.addresses, run.token), name="probe")
            tasks.create_task(
                _faults(run, field, plan, possible, tenant if cluster.partitions else ""), name="faults"
            )
            if cluster.partitions:
                tasks.create_task(move_repeatedly(run, tenant, cluster.partitions), name=MOVES)
        await field.mend()
        field.note("mended")
        run.nodes = [node.host for node in nodes.all]
        api.connect_s = 10.0  # all workloads now read all their data at once
        await asyncio.sleep(SETTLE_S)
        async with asyncio.TaskGroup() as tasks:
            for workload in workloads:
                tasks.create_task(workload.finish(run), name=workload.name)
        if cluster.partitions:
            await finish_moves(run, tenant)
    finally:
        await api.close()


async def _faults(run: Run, field: Field, plan: Plan, possible: Sequence[str], moving_tenant: str) -> None:
    """Inject faults in sequence until the time is up, then stop the clients."""
    loop = asyncio.get_running_loop()
    began = loop.time()
    until = began + plan.time_s
    count = 0
    names = [name for name in plan.faults if name != GONE]
    gone_at = began + plan.time_s * field.rng.uniform(*GONE_AT) if GONE in plan.faults else math.inf
    try:
        while (left := until - loop.time()) > 0 or gone_at < math.inf:
            due = began + count * plan.every_s if plan.every_s else 0.0
            await asyncio.sleep(min(max(due - loop.time(), field.rng.uniform(*PAUSE_S)), left))
            if moving_tenant:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(min(until - loop.time(), COPY_S)):
                        await wait_for_second_copy(run, moving_tenant)
            if loop.time() >= gone_at:
                name, names, gone_at = GONE, [name for name in names if name in AFTER_GONE], math.inf
                # regardless of how long the previous fault took
                until = max(until, loop.time() + plan.time_s * (1 - GONE_AT[1]))
            elif names and loop.time() < until:
                name = field.rng.choice(names)
            else:
                continue
            count += 1
            run.record.write("faults", "strikes", value=name)
            if stops_all(name):
                run.down_until = math.inf
            await strike(field, name, possible)
            run.down_until = min(run.down_until, run.record.now())
            run.record.write("faults", "struck", value=name)
    finally:
        run.stopping.set()


def _final_checks(cluster: Cluster, before: Sequence[Health]) -> dict[str, list[str]]:
    nodes = cluster.nodes
    try:
        cluster.wait_whole()
    except NodeTrouble as error:
        return {"whole": [str(error)]}
    groups = [
        [node.data_dir for node in nodes.voters],
        *(replica_folders(nodes) if cluster.partitions else ()),
    ]
    replicas = [line for folders in groups for line in differences(folders, "live.db")]
    return {"whole": [], "replicas": replicas, "kept": find_leaks(nodes.all, before, len(groups))}


def _traceback(path: Path, begin: int) -> str:
    """Return the first log line with a traceback, ignoring injected disk errors."""
    with path.open(errors="replace") as log:
        log.seek(begin)
        return next(
            (line for line in log if "Traceback (most recent" in line and "[Errno 5]" not in line), ""
        )


def figures_of(events: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Return the cell's figures for the results table."""
    good, seconds = served(events)
    return {
        "operations": sum(event["type"] == "ok" for event in events),
        "starts": sum(event["type"] == "ok" and event["f"] == "start" for event in events),
        "served": good,
        "seconds": seconds,
        "slowest_s": slowest_s(events),
        "gaps": gaps(events),
    }
