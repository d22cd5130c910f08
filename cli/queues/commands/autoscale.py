"""Scale the number of workers to match the load, until Ctrl-C.

Surplus workers are drained before they stop. Without --exec, the workers are processes on this machine. Options after
`--` are passed to their `start` command, such as `-- --load mysteps --queues gpu`.

Use --pool to scale several kinds of node, identified by their `class` label. The cheapest pool that can run the waiting
work grows first (see `cost prices`; without prices, the first one given). If its nodes do not arrive in time, the next
pool grows.

\b
CMD runs with these variables:
  THAIYYAL_WORKERS    the desired number of workers
  THAIYYAL_DRAINED    ids of the drained workers that it should stop
  THAIYYAL_ADDRESSES  their cluster addresses
  THAIYYAL_POOL       the pool being scaled, with --pool
  THAIYYAL_REGION     the region, with --region
It is retried later if it fails. For example:
  --exec 'kubectl scale deployment/worker --replicas=$THAIYYAL_WORKERS'

\b
Example:
  thaiyyal-node cluster autoscale --min 1 --max 8
"""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import click
from click.core import ParameterSource

from cli.common.node_calls import FAIL_FAST
from cli.common.options import DurationParam, node_option
from cli.queues.autoscaler import POLL_INTERVAL_S, Autoscaler, Fleet
from cli.server.init_process import fork_if_pid_1
from cli.server.region_options import read_region
from cli.ui.output import note
from cli.ui.wait_notices import explained_waits
from node.worker.autoscaling.scaler import ScalingLimits
from thaiyyal.api.cluster import Member
from thaiyyal.client import Client

if TYPE_CHECKING:
    from cli.queues.pool_options import PoolOptions
    from cli.queues.pool_scaler import PoolScaler

    _Scaling = tuple[Autoscaler | PoolScaler, list[Fleet]]

PARENT = "cluster"

WORKERS_MAX: Final = 1000


@click.command()
@click.option(
    "--min",
    "least",
    type=click.IntRange(0, WORKERS_MAX),
    default=1,
    show_default=True,
    help="Minimum number of workers.",
)
@click.option(
    "--max",
    "most",
    type=click.IntRange(1, WORKERS_MAX),
    default=8,
    show_default=True,
    help="Maximum number of workers.",
)
@click.option(
    "--exec",
    "command",
    metavar="CMD",
    help="Shell command that sets the number of workers.  [default: local processes]",
)
@click.option(
    "--pool",
    "pools",
    metavar="NAME=LEAST-MOST",
    multiple=True,
    help="A pool of nodes, such as spot=0-20, instead of --min and --max. Can be repeated.",
)
@click.option(
    "--pool-labels",
    metavar="POOL:NAME=VALUE,…",
    multiple=True,
    help="A pool's labels other than `class`, such as spot:preemptible=true.  [default: from its first node]",
)
@click.option(
    "--pool-resources",
    metavar="POOL:NAME=AMOUNT,…",
    multiple=True,
    help="Resources of each node in a pool, such as big:memory=64GiB,gpu=1.  [default: from its first node]",
)
@click.option(
    "--next-after",
    default="2m",
    show_default=True,
    type=DurationParam(),
    help="With --pool: time to wait for new nodes before using the next pool.",
)
@click.option(
    "--region",
    metavar="NAME",
    callback=read_region,
    help="Region of the workers. With --exec, other regions are ignored.  [default: the cluster's only region]",
)
@click.option("--queue", metavar="NAME", help="Scale by the load of this queue.  [default: all work]")
@click.option(
    "--slots",
    type=click.IntRange(1, 1024),
    help="Slots of each worker.  [default: detected with --exec, otherwise 1]",
)
@click.option(
    "--grow-after",
    default="3s",
    show_default=True,
    type=DurationParam(),
    help="Add workers after there have been too few for this long.",
)
@click.option(
    "--shrink-after",
    default="1m",
    show_default=True,
    type=DurationParam(),
    help="Remove workers after there have been too many for this long.",
)
@click.option(
    "--data-dir",
    type=click.Path(file_okay=False, path_type=Path),
    help="Folder for the data of local workers.  [default: a temporary one]",
)
@click.argument("options", metavar="[-- START OPTIONS]", nargs=-1)
@node_option
def command(
    least: int,
    most: int,
    command: str | None,
    pools: tuple[str, ...],
    pool_labels: tuple[str, ...],
    pool_resources: tuple[str, ...],
    next_after: float,
    region: str,
    queue: str | None,
    slots: int | None,
    grow_after: float,
    shrink_after: float,
    data_dir: Path | None,
    options: tuple[str, ...],
    addresses: list[str],
) -> None:
    if least > most:
        raise click.UsageError(f"--min {least} is more than --max {most}")
    if command is not None and (options or data_dir is not None):
        raise click.UsageError("--data-dir and options after -- apply only to local workers, not to --exec")
    bounds = ScalingLimits(least=least, most=most, grow_after_s=grow_after, shrink_after_s=shrink_after)
    source = click.get_current_context().get_parameter_source
    given = {
        name
        for name in ("least", "most", "queue", "next_after")
        if source(name) is ParameterSource.COMMANDLINE
    }
    if pools and given - {"next_after"}:
        raise click.UsageError(
            "each --pool has its own limits and serves all queues of its nodes; omit --min, --max and --queue"
        )
    if not pools and (pool_labels or pool_resources or "next_after" in given):
        raise click.UsageError("--pool-labels, --pool-resources and --next-after need a --pool")
    from cli.queues.pool_options import read_pools

    stated = read_pools(pools, pool_labels, pool_resources, WORKERS_MAX)
    if any(option.partition("=")[0] == "--region" for option in options):
        raise click.UsageError(
            "give --region to `cluster autoscale` itself, before --, because it must know the region of its workers"
        )

    def create_scaler(members: Sequence[Member]) -> _Scaling:
        worker_region = region if region or command is not None else _only_region(members)
        factory = _FleetFactory(
            command, slots if command is not None else slots or 1, data_dir, options, worker_region
        )
        if stated:
            return _with_pools(factory, members, stated, bounds, next_after)
        fleet = factory.fleet(members, queue)
        return Autoscaler(fleet, bounds, queue, factory.slots), [fleet]

    fork_if_pid_1()
    asyncio.run(_run(addresses, create_scaler))


def _only_region(members: Sequence[Member]) -> str:
    """Return the cluster's only region for local workers, or "" if it has none.

    Raises `click.UsageError` if it has several.
    """
    regions = sorted({member.region for member in members if member.region})
    if len(regions) > 1:
        raise click.UsageError(
            f"the cluster has several regions ({', '.join(regions)}); give this machine's region with --region NAME"
        )
    return regions[0] if regions else ""


class _FleetFactory(NamedTuple):
    """Creates fleets that use either the operator's command or local processes."""

    command: str | None
    slots: int | None
    data_dir: Path | None
    options: Sequence[str]
    region: str

    def fleet(
        self, members: Sequence[Member], queue: str | None = None, pool: PoolOptions | None = None
    ) -> Fleet:
        from cli.queues.fleets import CommandFleet, LocalFleet

        if self.command is not None:
            return CommandFleet(
                self.command, queue, members, pool=pool.name if pool else None, region=self.region
            )
        options = [*(("--region", self.region) if self.region else ()), *self.options]
        if pool is None:
            return LocalFleet(self.data_dir, self.slots or 1, options)
        return LocalFleet(self.data_dir, self.slots or 1, [*pool.start_options, *options], name=pool.name)


def _with_pools(
    factory: _FleetFactory,
    members: Sequence[Member],
    stated: Sequence[PoolOptions],
    times: ScalingLimits,
    next_after_s: float,
) -> _Scaling:
    from cli.queues.pool_scaler import ManagedPool, PoolScaler
    from cli.queues.pool_sizing import PoolSizer

    is_plain = factory.command is None and not factory.options
    kinds = [
        ManagedPool(
            name=pool.name,
            bounds=replace(times, least=pool.least, most=pool.most),
            fleet=factory.fleet(members, pool=pool),
            shape=replace(
                pool.shape(factory.slots, has_no_other_labels=is_plain), region=factory.region or None
            ),
            is_described=bool(pool.labels or pool.resources) or factory.command is None,
        )
        for pool in stated
    ]
    pools = PoolSizer(
        {kind.name: kind.fleet.count for kind in kinds},
        grow_after_s=times.grow_after_s,
        shrink_after_s=times.shrink_after_s,
        patience_s=next_after_s,
    )
    return PoolScaler(kinds, pools), [kind.fleet for kind in kinds]


async def _run(addresses: list[str], create_scaler: Callable[[Sequence[Member]], _Scaling]) -> None:
    # The first request is retried, so that a wrong address is reported immediately.
    async with Client(addresses) as client, explained_waits(client):
        members = await client.cluster.members()
    scaler, fleets = create_scaler(members)
    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    # The given node may fail, so fall back to every member that has an API.
    known = list(
        dict.fromkeys([*addresses, *(member.api_address for member in members if member.api_address)])
    )
    async with Client(known, retry=FAIL_FAST) as client:
        try:
            while not stop.is_set():
                await scaler.poll(client, time.monotonic())
                try:
                    async with asyncio.timeout(POLL_INTERVAL_S):
                        await stop.wait()
                except TimeoutError:
                    continue
        finally:
            note("ending")
            await asyncio.gather(*(fleet.close(client) for fleet in fleets))
