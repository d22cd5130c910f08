"""The replicated egress log. At a limit, the owner with the most rows loses one, so none can crowd out the others."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, Final

from msgspec import Meta, Struct
from msgspec.structs import replace

from node.authorization.step_evaluator import StepAction
from node.authorization.tenants import key_of
from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import InternalCommand
from node.coordinator.state.references import Reference
from node.coordinator.state.resources.workflows import StoredWorkflow
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table

RETENTION_S: Final = 100 * 86400.0
"""The retention time after the last use, long enough for workflows that run once a quarter."""
step_resources_max: Final = 100
"""The resource limit per step and action, separately for allowed and denied accesses. The excess is only counted."""
workflow_resources_max: Final = 1_000
"""The row limit per workflow. The step with the most rows loses one first."""
tenant_resources_max: Final = 5_000
"""The row limit per tenant. The workflow with the most rows loses one first."""
resources_max: Final = 20_000
"""The total row limit, about 15 MB. The tenant with the most rows loses one first."""
name_chars_max: Final = 300
"""The maximum length of a step ID or resource name. Accesses with longer ones are only counted."""
observations_max: Final = 200
"""The maximum number of observations in one command."""
OTHERS: Final = ""
"""The placeholder for the resources or steps that exceed a limit."""
_ACTIONS_BY_KIND: Final = {"secret": "secret", "connection": "use"}
_PRUNED_MAX: Final = 2_000  # Rows per command.

Name = Annotated[str, Meta(max_length=name_chars_max)]
EncryptableName = Annotated[str, Meta(max_length=8 * name_chars_max)]
Key = tuple[str, str, str, str, int, str]
"""A row key: (tenant, workflow, step, action, 1 if denied, the resource or a token for an encrypted one)."""


class EgressRecord(Struct, frozen=True, array_like=True):
    """A step's accesses to one resource (`thing`). The row belongs to a tenant, and times are cluster time.

    `rules` names the policies of the latest decision. `problem` is the reason for a denial that no policy decided.
    `problem` and `thing` may be encrypted.
    """

    thing: str
    rules: tuple[str, ...]
    problem: str
    first_at: float
    last_at: float
    count: int
    execution_id: str


class EgressObservation(Struct, frozen=True, array_like=True):
    """The accesses to one resource that a node saw since its last report. `mark` identifies the resource in
    row keys.
    """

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


def _changed_at(workflow: StoredWorkflow) -> float:
    return workflow.moves[-1].at if workflow.moves else workflow.versions[-1].created_at


class EgressLogRows(Rows[Key, EgressRecord]):
    """The egress log table, with a row count for each key prefix."""

    __slots__ = ("_prefix_counts",)

    def __init__(self) -> None:
        super().__init__()
        self._prefix_counts: dict[tuple[object, ...], dict[object, int]] = {}

    def load(self, rows: Iterable[tuple[Key, EgressRecord]]) -> None:
        """Load the rows and rebuild the prefix counts."""
        super().load(rows)
        for key in self:
            self._count(key, 1)

    def record(self, observation: EgressObservation, now: float) -> None:
        """Add an observation to its row, or create the row if the limits allow."""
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
                del self[least]
        self._add(key, row)

    def references(self, state: State, tenant: str, kind: str, name: str | None) -> Iterable[Reference]:
        """Yield the secrets and connections that workflows have used since they last changed.

        A definition does not show the names that Python code asks for while it runs.
        """
        action = _ACTIONS_BY_KIND.get(kind)
        for key, row in self.items() if action else ():
            if key[0] == tenant and key[3] == action and not key[4]:
                workflow = state.workflows.get(key_of(tenant, key[1]))
                if workflow is not None and row.last_at >= _changed_at(workflow):
                    yield Reference(row.thing, "workflow", key[1], key[1])

    def expired_keys(self, now: float) -> list[Key]:
        """Return the keys of the rows that have been unused for `RETENTION_S`."""
        return sorted(key for key, row in self.items() if row.last_at < now - RETENTION_S)

    def prune(self, now: float) -> None:
        """Delete one batch of expired rows."""
        for key in self.expired_keys(now)[:_PRUNED_MAX]:
            del self[key]

    def check_invariants(self) -> None:
        """Assert that the prefix counts match the rows."""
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
        for depth, most in ((2, workflow_resources_max), (1, tenant_resources_max), (0, resources_max)):
            if (self._prefix_counts[key[: depth - 1]].get(key[depth - 1], 0) if depth else len(self)) > most:
                del self[self._eviction_candidate(key[:depth])]
                return

    def _eviction_candidate(self, prefix: tuple[object, ...]) -> Key:
        """Return the least valuable row of the largest owner under a prefix, independent of the row order
        in memory.
        """
        while len(prefix) < 5:
            counts = self._prefix_counts[prefix]
            most = max(counts.values())
            prefix = (*prefix, min(part for part, count in counts.items() if count == most))  # type: ignore[type-var]
        keys: list[Key] = [(*prefix, resource_key) for resource_key in self._prefix_counts[prefix]]  # type: ignore[misc]
        return min(keys, key=self._retention_priority)

    def __setitem__(self, key: Key, row: EgressRecord) -> None:
        if key not in self:
            self._count(key, 1)
        super().__setitem__(key, row)

    def __delitem__(self, key: Key) -> None:
        super().__delitem__(key)
        self._count(key, -1)

    def _retention_priority(self, key: Key) -> tuple[bool, bool, float, str]:
        row = self[key]
        return key[5] == OTHERS, row.count > 1, row.last_at, key[5]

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
    """Add a node's observations to the egress log."""

    tenant_from = ("sightings.tenant", "tenant")
    sightings: list[EgressObservation]

    def apply(self, context: ApplyContext) -> None:
        rows = EGRESS_LOG.of(context.state)
        for observation in self.sightings:
            rows.record(observation, context.now)


class PruneEgressLog(InternalCommand, frozen=True, tag=177):
    """Delete rows that have been unused for `RETENTION_S`."""

    def apply(self, context: ApplyContext) -> None:
        EGRESS_LOG.of(context.state).prune(context.now)
