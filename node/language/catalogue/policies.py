"""Descriptions of the policy fields, keyed by dotted path."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from node.language.catalogue.entry import FieldDoc

_KEY: Final = FieldDoc(
    "Those with the same key count together. An expression of `inputs`, `tenant`, `execution.id` and a loop's `item`.",
    example="inputs.customer",
)
_ON_FULL: Final = FieldDoc("What one more does: wait, cancel the oldest execution, or fail.")
_RATE: Final = {
    "rate.key": _KEY,
    "rate.per_second": FieldDoc("How many may begin in a second."),
    "rate.burst": FieldDoc("How many may begin at once after a quiet time."),
}

POLICY: Final[Mapping[str, FieldDoc]] = {
    "retry": FieldDoc("Tries the step again when it fails."),
    "retry.max_attempts": FieldDoc("How often it is tried in all."),
    "retry.initial_interval_s": FieldDoc("Seconds to wait before the second attempt."),
    "retry.max_interval_s": FieldDoc(
        "The longest delay in seconds, unless a service requests more.", rare=True
    ),
    "retry.multiplier": FieldDoc("Each wait is so many times the one before.", rare=True),
    "retry.jitter": FieldDoc("How much of a wait is left to chance, from 0 to 1.", rare=True),
    "retry.non_retryable": FieldDoc("Codes of errors that are not worth another attempt.", rare=True),
    "timeout_s": FieldDoc("Seconds that one attempt may take."),
    "schedule_to_start_s": FieldDoc("Seconds that an attempt may wait for a worker.", rare=True),
    "heartbeat_s": FieldDoc(
        "A running attempt that is silent for so many seconds counts as lost.", rare=True
    ),
    "queue": FieldDoc("Only nodes that take this queue run the step.", rare=True),
    "labels": FieldDoc("Only nodes that have all of these labels run the step.", rare=True),
    "region": FieldDoc("Only nodes of this region run the step.", example="us-east", rare=True),
    "prefer": FieldDoc(
        "Regions whose nodes run the step while they have room, the best first. Not with `region`.", rare=True
    ),
    "priority": FieldDoc("Of steps that wait for a worker, 9 goes first and 0 last.", rare=True),
    "effect": FieldDoc(
        "After a crash `pure` and `read` steps run again; a `write` only if it has retries.", rare=True
    ),
    "on_exhausted": FieldDoc(
        "When no attempt is left: fail, pause the execution, or wait as a dead letter until somebody decides."
    ),
    "hedge": FieldDoc(
        "A second worker may run it when it is unusually slow. Not for writes. Level 2.", rare=True
    ),
    "fairness": FieldDoc(
        "Shares the workers among customers, or whatever the key gives. Level 2.", rare=True
    ),
    "fairness.key": _KEY,
    "fairness.weight": FieldDoc("The size of the share, against 1 of the others."),
    "concurrency": FieldDoc("Bounds how many run at once in the cluster. Level 2.", rare=True),
    "concurrency.key": _KEY,
    "concurrency.max": FieldDoc("How many may run at once."),
    "concurrency.on_full": _ON_FULL,
    "concurrency.scope": FieldDoc(
        "Whether the key belongs to this workflow or to the whole tenant. By default, workflows share the limit but "
        "do not cancel each other's executions.",
        rare=True,
    ),
    "rate": FieldDoc("Bounds how often attempts begin. Level 2.", rare=True),
    **_RATE,
    "resources": FieldDoc(
        "What is reserved for the step, which gets a runner to itself. Other names count things such as `gpu`.",
        rare=True,
    ),
    "resources.cpu": FieldDoc("Processors, from 0.1.", default=1),
    "resources.memory": FieldDoc("With more than this, an attempt ends as `out_of_memory`.", default="2GiB"),
    "resources.memory_max": FieldDoc(
        "After `out_of_memory` a pure or read step gets twice as much, up to this.", example="8GiB"
    ),
}

WORKFLOW_POLICY: Final[Mapping[str, FieldDoc]] = {
    **POLICY,
    "concurrency": FieldDoc("Bounds how many executions are under way at once."),
    "rate": FieldDoc("Bounds how often an execution begins."),
    "labels": FieldDoc("Only nodes that have all of these labels run its steps.", rare=True),
    "region": FieldDoc("Only nodes of this region run its steps.", example="us-east", rare=True),
    "prefer": FieldDoc(
        "Regions whose nodes run its steps while they have room, the best first. Not with `region`.",
        rare=True,
    ),
}
