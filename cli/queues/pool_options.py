"""Parses the pool options of `cluster autoscale`, such as `--pool spot=0-20 --pool-labels spot:preemptible=true`."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

import click

from cli.queues.bin_packing import NodeProfile
from cli.server.cluster_options import read_labels
from cli.server.start_options import read_resources
from node.language.policies import resources

pools_max: Final = 16

_POOL: Final = re.compile(r"([A-Za-z0-9][A-Za-z0-9_.-]{0,62})=([0-9]{1,9})-([0-9]{1,9})")


@dataclass(slots=True)
class PoolOptions:
    """The options of one pool. `labels` and `resources` stay unparsed, so they can be passed to `start`."""

    name: str
    least: int
    most: int
    labels: list[str] = field(default_factory=list)
    resources: list[str] = field(default_factory=list)

    @property
    def start_options(self) -> list[str]:
        """The `start` options for the pool's local worker processes."""
        stated = ["--resources", ",".join(self.resources)] if self.resources else []
        return ["--labels", ",".join(self._all_labels), *stated]

    @property
    def _all_labels(self) -> tuple[str, ...]:
        return (f"{resources.KIND_LABEL}={self.name}", *self.labels)

    def shape(self, slots: int | None, *, has_no_other_labels: bool) -> NodeProfile:
        """Return the node profile to assume until one of the pool's nodes has joined. Raises `ValueError`."""
        stated = read_resources(tuple(self.resources))
        unlimited = {resources.CPU: resources.millicpu_max, resources.MEMORY: resources.memory_max}
        return NodeProfile(
            labels=read_labels(self._all_labels),
            has_all_labels=has_no_other_labels or bool(self.labels),
            slots=slots,
            offer=unlimited | stated if stated else None,
        )


def read_pools(
    pools: Sequence[str], labels: Sequence[str], stated: Sequence[str], workers_max: int
) -> list[PoolOptions]:
    """Return the pools in command-line order. Raises `click.UsageError` for invalid options."""
    found: dict[str, PoolOptions] = {}
    for text in pools:
        match = _POOL.fullmatch(text)
        if match is None:
            raise click.UsageError(f"--pool {text!r} is not NAME=MIN-MAX, for example spot=0-20")
        pool = PoolOptions(match[1], int(match[2]), int(match[3]))
        if pool.least > pool.most or not 1 <= pool.most <= workers_max:
            raise click.UsageError(
                f"--pool {text}: the maximum must be from 1 to {workers_max}, and not below the minimum"
            )
        if found.setdefault(pool.name, pool) is not pool:
            raise click.UsageError(f"--pool {pool.name} is given twice")
    if len(found) > pools_max:
        raise click.UsageError(f"at most {pools_max} pools are allowed")
    for text in labels:
        _pool_of(found, "--pool-labels", text, "spot:preemptible=true").labels.append(text.partition(":")[2])
    for text in stated:
        _pool_of(found, "--pool-resources", text, "big:cpu=8,gpu=1").resources.append(text.partition(":")[2])
    for pool in found.values():
        try:
            pool.shape(None, has_no_other_labels=False)
        except ValueError as error:
            raise click.UsageError(f"pool {pool.name}: {error}") from None
    return list(found.values())


def _pool_of(pools: dict[str, PoolOptions], option: str, text: str, example: str) -> PoolOptions:
    name, _, rest = text.partition(":")
    if name not in pools or not rest:
        raise click.UsageError(f"{option} {text!r} is not POOL:NAME=VALUE,… for a --pool, such as {example}")
    return pools[name]
