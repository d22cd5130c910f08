"""What steps have reached for. Nobody can crowd out another: where there is no room, whoever has most gives way."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, Final

from msgspec import Meta, Struct
from msgspec.structs import replace

from node.authorization.step_evaluator import StepAction
from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import InternalCommand
from node.coordinator.state.tables import Rows, Table

LEVEL: Final = 7
RETENTION_S: Final = 100 * 86400.0
"""After its last use: what runs once a quarter is still there."""
step_resources_max: Final = 100
"""Of one step and action that were permitted, and as many that were refused; further ones are only counted."""
workflow_resources_max: Final = 1_000
"""Of all steps of a workflow; then the step with most gives way."""
tenant_resources_max: Final = 5_000
"""Of all workflows of a tenant; then the workflow with most gives way."""
resources_max: Final = 20_000
"""Of all tenants, some 15 MB; then the tenant with most gives way."""
name_chars_max: Final = 300
"""Of a step's id, and of what it reaches for; what is longer is only counted."""
observations_max: Final = 200
"""Of one command."""
OTHERS: Final = ""
"""In the place of a thing, or of a step: those for which there was no room."""
_PRUNED_MAX: Final = 2_000  # by one command

Name = Annotated[str, Meta(max_length=name_chars_max)]
EncryptableName = Annotated[str, Meta(max_length=8 * name_chars_max)]
Key = tuple[str, str, str, str, int, str]
"""(tenant, workflow, step, action, 1 if it was refused, the thing or what stands for a sealed one)"""


class EgressRecord(Struct, frozen=True, array_like=True):
    """One thing that a step has reached for. Of a tenant. Times are cluster time; `rules`: that have decided last;
    `problem`: what has refused it instead. That and `thing` may be sealed."""

    thing: str
    rules: tuple[str, ...]
    problem: str
    first_at: float
    last_at: float
    count: int
    execution_id: str


class EgressObservation(Struct, frozen=True, array_like=True):
    """The same as a node tells it, of the attempts since it told last. `mark` stands for the thing in keys."""

    tenant: Name
    workflow: Name
    step: Name
    action: StepAction
    is_refused: bool
    mark: Name
    thing: EncryptableName
    rules: Annotated[tuple[Name, ...], Meta(max_length=3)]
    problem: EncryptableName
    ago_s: Annotated[float, Meta(ge=0, le=RETENTION_S)]
    count: Annotated[int, Meta(ge=1, le=1 << 40)]
    execution_id: Annotated[str, Meta(max_length=100)]


class EgressLogRows(Rows[Key, EgressRecord]):
    """With how many rows each beginning of a key has."""

    __slots__ = ("_prefix_counts",)

    def __init__(self) -> None:
        super().__init__()
        self._prefix_counts: dict[tuple[object, ...], dict[object, int]] = {}

    def load(self, rows: Iterable[tuple[Key, EgressRecord]]) -> None:
        """See Rows."""
        super().load(rows)
        for key in self:
            self._count(key, 1)

    def record(self, observation: EgressObservation, now: float) -> None:
        """Once more, or for the first time."""
        at = now - observation.ago_s
        key: Key = (
            observation.tenant,
            observation.workflow,
            observation.step,
            observation.action,
            int(observation.is_refused),
            observation.mark,
        )
        row = EgressRecord(
            observation.thing,
            observation.rules,
            observation.problem,
            at,
            at,
            observation.count,
            observation.execution_id,
        )
        if key not in self and observation.mark != OTHERS:
            resources = [
                (*key[:5], str(resource_key))
                for resource_key in self._prefix_counts.get(key[:5], ())
                if resource_key != OTHERS
            ]
            if len(resources) >= step_resources_max:
                self._add((*key[:5], OTHERS), replace(row, thing=OTHERS, rules=(), problem=""))
                least = min(resources, key=self._retention_priority)
                if self[least].count > 1 and self[least].last_at > now - RETENTION_S / 10:
                    return
                self._remove(least)
        self._add(key, row)

    def expired_keys(self, now: float) -> list[Key]:
        """Those that have not been used for too long."""
        return sorted(key for key, row in self.items() if row.last_at < now - RETENTION_S)

    def prune(self, now: float) -> None:
        """Some of them."""
        for key in self.expired_keys(now)[:_PRUNED_MAX]:
            self._remove(key)

    def check_invariants(self) -> None:
        """See Rows."""
        again = EgressLogRows()
        again.load(self.items())
        assert again._prefix_counts == self._prefix_counts, "the counts are those of the rows"

    def _add(self, key: Key, row: EgressRecord) -> None:
        known = self.get(key)
        if known is not None:
            last = row if row.last_at >= known.last_at else known
            self[key] = replace(last, first_at=known.first_at, count=min(known.count + row.count, 1 << 53))
            return
        self[key] = row
        self._count(key, 1)
        for depth, most in ((2, workflow_resources_max), (1, tenant_resources_max), (0, resources_max)):
            if (self._prefix_counts[key[: depth - 1]].get(key[depth - 1], 0) if depth else len(self)) > most:
                self._remove(self._eviction_candidate(key[:depth]))
                return

    def _eviction_candidate(self, prefix: tuple[object, ...]) -> Key:
        """The row that is missed least, by way of whoever has most. The order of rows in memory has no say."""
        while len(prefix) < 5:
            counts = self._prefix_counts[prefix]
            most = max(counts.values())
            prefix = (*prefix, min(part for part, count in counts.items() if count == most))  # type: ignore[type-var]
        keys: list[Key] = [(*prefix, resource_key) for resource_key in self._prefix_counts[prefix]]  # type: ignore[misc]
        return min(keys, key=self._retention_priority)

    def _retention_priority(self, key: Key) -> tuple[bool, bool, float, str]:
        row = self[key]
        return key[5] == OTHERS, row.count > 1, row.last_at, key[5]

    def _remove(self, key: Key) -> None:
        del self[key]
        self._count(key, -1)

    def _count(self, key: Key, delta: int) -> None:
        for depth, part in enumerate(key):
            counts = self._prefix_counts.setdefault(key[:depth], {})
            counts[part] = counts.get(part, 0) + delta
            if not counts[part]:
                del counts[part]
                if not counts:
                    del self._prefix_counts[key[:depth]]


EGRESS_LOG: Final = Table(
    "reached",
    "tenant TEXT, workflow TEXT, step TEXT, action TEXT, refused INTEGER, mark TEXT, row BLOB",
    EgressLogRows,
    home="tenant",
)


class RecordEgress(InternalCommand, frozen=True, tag=176):
    """A node has seen its steps reach for these."""

    feature_level = LEVEL
    sightings: list[EgressObservation]

    def apply(self, context: ApplyContext) -> None:
        rows = EGRESS_LOG.of(context.state)
        for observation in self.sightings:
            rows.record(observation, context.now)


class PruneEgressLog(InternalCommand, frozen=True, tag=177):
    """What has not been used for KEEP_S goes."""

    feature_level = LEVEL

    def apply(self, context: ApplyContext) -> None:
        EGRESS_LOG.of(context.state).prune(context.now)
