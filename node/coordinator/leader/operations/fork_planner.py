"""The extension point that computes forks from the recording of an execution."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.coordinator.operations import ForkOperation, ForkPreview
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.extensions import Extension
from node.language.messages import ControlPlan
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_NAMED: Final = re.compile(r"(.+?)((?:\[[0-9]{1,9}\])+)", re.DOTALL)


class PossibleApproval(Struct, frozen=True):
    """A reused result that may represent an approval. `what` names a change that the approver did not see."""

    step: str
    path: tuple[int, ...]
    value: Plain
    what: str
    is_whole: bool  # the value alone is conclusive; otherwise the source's history is needed


class PreparedFork(Struct, frozen=True):
    """A computed fork, for the leader only. Values are in their stored form.

    `inherited` is encoded, or empty if it is too large.
    """

    record: Plain
    inherited: Plain
    forecast: ForkPreview
    decidable: list[PossibleApproval]


class ForkPlanner(Extension):
    """Decides which results a fork reuses. Without a planner, an execution can be forked only from a step."""

    async def prepare(
        self,
        coordinator: Coordinator,
        id: str,
        operation: ForkOperation,
        payload: bytes,
        plan: ControlPlan,
        inputs: bytes | None,
    ) -> PreparedFork:
        """Compute a fork of execution `id`, given the fork's definition, plan and bound inputs.

        Raises NoSuchEvent, NotRecorded or Conflict.
        """
        raise NotImplementedError

    async def forecast(
        self, coordinator: Coordinator, id: str, fork: Execution, results: list[str]
    ) -> ForkPreview:
        """Preview a fork from a step of execution `id`. `results` names the steps whose results were supplied."""
        raise NotImplementedError


def parse_step_in_round(name: str, ids: Collection[str]) -> tuple[str, tuple[int, ...]]:
    """Parse a name such as `discount[2]`. A step ID may itself contain brackets."""
    found = None if name in ids else _NAMED.fullmatch(name)
    return (name, ()) if found is None else (found[1], tuple(map(int, found[2][1:-1].split("]["))))
