"""Adds the forks of a failed execution to its explanation, and withdraws a retry that would repeat their writes."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from node.api.shared.writes.repeated import repeated_by_retry
from node.api.shared.writes.resent import join_names
from node.coordinator.operations import ExecutionExplanation
from node.coordinator.run.lifecycle.idempotency_keys import forks_of
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.program import Program
from node.errors import Forbidden, NotFound

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_FORKS_MAX: Final = 3


async def with_forks(
    coordinator: Coordinator, x: Execution, program: Program, why: ExecutionExplanation
) -> ExecutionExplanation:
    """Return the explanation with the latest forks that the caller can see, if the execution has failed."""
    if x.status != "failed":
        return why
    forks: list[str] = []
    for id in reversed(forks_of(coordinator.state, x.tenant, x.id)[-_FORKS_MAX:]):
        with suppress(NotFound, Forbidden):
            fork, _ = await coordinator.executions.live_or_ended(id)
            forks.append(f"{id} ({fork.status or 'not ended'})")
    if forks:
        why = replace(why, text=f"{why.text.rstrip('.')}. It was forked as {', '.join(forks)}.")
    if f"executions retry {x.id}" in why.to_change and (
        names := await repeated_by_retry(coordinator, x, program)
    ):
        text = f"{why.text.rstrip('.')}. Do not retry it, because that would repeat these writes: {join_names(names)}."
        why = replace(why, text=text, to_change="")
    return why
