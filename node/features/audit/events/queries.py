"""The request with which a node reports its settings to the leader at startup."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from node.authorization.caller import Caller
from node.cluster.rpc.queries import Mutation
from node.coordinator.state.audit.audit_records import CLUSTER, INITIAL_SETTINGS, TEXT_CHARS_MAX
from node.errors import RequestInvalid
from node.features.audit.events import state

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

SETTINGS_MAX: Final = 1000
"""The maximum number of non-default settings in a report. A node has a few hundred settings in total."""


class ReportNodeSettings(Mutation[None], frozen=True, tag=250):
    """Report all non-default settings of a node. Only changes produce audit records."""

    allowed_callers = "any node"
    node: str
    settings: dict[str, str]

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        sizes = [len(name) + len(value) for name, value in self.settings.items()]
        if len(sizes) > SETTINGS_MAX or max(sizes, default=0) > TEXT_CHARS_MAX:
            raise RequestInvalid(
                f"a node can report at most {SETTINGS_MAX} settings, each with at most {TEXT_CHARS_MAX} characters"
            )
        await leader.commands.read_barrier()
        node = Caller(f"node:{self.node}", CLUSTER, "", "node")
        before = state.recorded_settings(leader.state, self.node)
        for changed in batch_setting_changes(before, self.settings):
            command = state.RecordNodeSettings(self.node, changed, is_initial=not before)
            await leader.commands.propose(command, size=len(repr(changed)), caller=node)


def batch_setting_changes(before: dict[str, str], after: dict[str, str]) -> Iterator[dict[str, str]]:
    """Yield the changed settings in batches that each fit into one audit record, so that no name is truncated."""
    batch: dict[str, str] = {}
    for name in sorted(before.keys() | after.keys()):
        value = after.get(name, state.DEFAULT)
        if value == before.get(name, state.DEFAULT):
            continue
        if batch and len(state.format_setting_changes(batch | {name: value})) > TEXT_CHARS_MAX - len(
            INITIAL_SETTINGS
        ):
            yield batch
            batch = {}
        batch[name] = value
    if batch:
        yield batch
