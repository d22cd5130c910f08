"""The leader's side of re-encryption: finds past executions, and accepts their new records.

The whole history is read in order of acceptance, because only an execution's record shows whose child or fork it is.
"""

from __future__ import annotations

import asyncio
import re
from hashlib import sha256
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import acting_as
from node.coordinator.engine import DRAFT_SUFFIX, INLINE_SUFFIX
from node.coordinator.leader.chunked_scan import scan_lazily
from node.coordinator.state.executions.execution import Execution, decode_execution, encode_execution
from node.coordinator.state.tables import encode
from node.errors import Conflict, NotFound, Unavailable
from node.features.privacy.classification.data_flow import DataFlowAnalyzer
from node.features.privacy.classification.recipes import ReencryptionRecipe, build_recipe
from node.features.privacy.classification.records import inputs_of
from node.features.privacy.classification.state import ReencryptExecution
from node.features.privacy.protection.key_rows import key_rows_of
from node.features.privacy.protection.workflow_classification import added_classification
from node.values.classified_format import ROW_BYTES, key_scopes_in, merge_classes
from node.values.classified_inputs import classes_of_input
from node.values.fields import Plain
from node.values.key_row_format import KeyRow
from node.values.references import REFERENCE_MARKER

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

page_executions_max: Final = 200
record_bytes_max: Final = 16 * 1024 * 1024
"""The maximum size of a record to re-encrypt, without payloads. It must fit in one frame, even after it grows."""
listed_ids_max: Final = 20
"""The maximum number of execution ids that a response lists in each category."""
_READ_ROWS_MAX: Final = 5000
_READ_BYTES_MAX: Final = 4 * 1024 * 1024
_SLICE: Final = 200  # executions between yields to the event loop
_ANCESTOR_DEPTH_MAX: Final = 100  # the longest chain of parents and fork origins
_FLUSH_WAIT_S: Final = 5.0
_GENERATED_ID: Final = re.compile(r"[0-9a-f]{26}")


class ReencryptionCandidate(Struct, frozen=True, array_like=True):
    """An execution, as sent to the node that re-encrypts it."""

    id: str
    record: Plain  # b"" if it is too large
    rows: Plain  # encoded key rows by id: those it refers to, or the one with its id
    items: list[Plain]  # key row ids of its loop items
    workflow: str  # the workflow whose classification applies
    above: str  # its fork origin or parent, if that is a candidate too

    def __repr__(self) -> str:
        return f"ReencryptionCandidate({self.id})"


class ReencryptionCandidatePage(Struct, frozen=True, array_like=True):
    """One page of executions to re-encrypt.

    `after` is where the next page starts, or None at the end. Only the first page reports live executions.
    """

    found: dict[int, ReencryptionCandidate]  # by execution number
    after: int | None
    now: float
    live: int = 0
    live_ids: list[str] = []


async def history_after(leader: Coordinator, after: int) -> list[tuple[int, bytes]]:
    """Return (number, record) for the next ended executions. Raises Unavailable.

    A scan from the start first waits for a flush.
    """
    if not leader.history_complete:
        raise Unavailable("the leader is still copying the history from another voter; try again later")
    if not after:
        await leader.replica.wait_durable(_FLUSH_WAIT_S)
    return await leader.stores.read_history(
        lambda history: history.records_after(after, rows_max=_READ_ROWS_MAX, bytes_max=_READ_BYTES_MAX)
    )


def lacks_step_classes(recipe: ReencryptionRecipe, row: KeyRow) -> bool:
    """Return whether steps now have data classes that the runners of this row's execution did not know."""
    if set(merge_classes(*recipe.marks.steps.values())).difference(row.classes, row.erased):
        return True  # a key row lists its steps' data classes from the start
    return any(not set(classes) <= set(row.steps.get(id, ())) for id, classes in recipe.beside.items())


class ReencryptionCandidateFinder:
    """Finds the executions of a workflow, with their children and forks. One instance serves one query."""

    def __init__(self, leader: Coordinator, tenant: str, workflow: str) -> None:
        self._leader = leader
        self._tenant = tenant
        self._workflow = workflow
        self._analyzer = DataFlowAnalyzer(leader, tenant)
        versions = found.versions if (found := self._analyzer.registered(workflow)) is not None else ()
        self._plans = {plan for version in versions for plan in (version.plan, *version.earlier_plans)}
        self._members: dict[str, bool] = {}
        self._recipes: dict[bytes, ReencryptionRecipe] = {}

    async def page(self, after: int) -> ReencryptionCandidatePage:
        """Return the next page. Raises NotFound, or Conflict if the workflow has no classification."""
        live = [] if after else await self._live_candidates()
        rows, found, size = await history_after(self._leader, after), dict[int, ReencryptionCandidate](), 0
        for index, (number, record) in enumerate(rows):
            x, after = decode_execution(record), number
            if await self._includes(x):
                found[number] = await self._candidate(self._newest(x))
                size += 32 * len(found[number].items)
            if len(found) >= page_executions_max or size > _READ_BYTES_MAX:
                break
            if index % _SLICE == 0:
                await asyncio.sleep(0)
        return ReencryptionCandidatePage(
            found, after if rows else None, self._leader.cluster_clock.now(), len(live), live[:listed_ids_max]
        )

    async def find(self, id: str) -> ReencryptionCandidate | None:
        """Return one candidate, or None if the execution is no longer stored or does not belong to the workflow."""
        x = await self._execution(id)
        return await self._candidate(x) if x is not None and await self._includes(x) else None

    async def _live_candidates(self) -> list[str]:
        """Check that the workflow has a classification, and return the ids of live executions that lack it."""
        registered = self._analyzer.registered(self._workflow)
        if added_classification(self._leader.state, self._tenant, self._workflow, None) is None:
            if registered is None:
                raise NotFound(
                    f"workflow {self._workflow!r} is not registered and has no stored classification"
                )
            recipe = await self._recipe(registered.current.plan)
            if not (recipe.classes or recipe.marks.subjects):
                raise Conflict(
                    f"workflow {self._workflow} has no classified data: register it with `class` and "
                    "`subject`, or use `thaiyyal-node privacy classify`"
                )
        found = []
        async for x in scan_lazily(
            self._leader.state.executions.select(lambda group: group.tenant == self._tenant)
        ):
            if await self._includes(x) and await self._lacks_classification(x):
                found.append(x.id)
        return found

    async def _lacks_classification(self, x: Execution) -> bool:
        row = key_rows_of(self._leader.state).get(x.key_rows[0]) if x.key_rows else None
        if row is None or not self._is_own(x):
            return row is None
        recipe = await self._recipe(x.plan)
        for name, value in inputs_of(x):
            has = (
                row.classes
                if REFERENCE_MARKER in value
                else merge_classes(*[lock.classes for lock in key_scopes_in(value)])
            )
            if not set(classes_of_input(recipe.marks, name)) <= set(has):
                return True
        return (
            recipe.takes_back
            or lacks_step_classes(recipe, row)
            or bool(recipe.marks.subjects and not row.subjects)
        )

    async def _recipe(self, plan: bytes) -> ReencryptionRecipe:
        if plan not in self._recipes:
            self._recipes[plan] = await build_recipe(self._analyzer, self._workflow, plan, {})
        return self._recipes[plan]

    def _is_own(self, x: Execution) -> bool:
        """Return whether the execution ran this workflow itself.

        The compatibility route for saved workflows sends the definition inline, under whatever id its file has, so
        plans are compared too.
        """
        return _base_workflow_id(x) == self._workflow or (
            x.workflow_version is None and x.plan in self._plans
        )

    async def _includes(self, x: Execution, depth: int = 0) -> bool:
        return x.tenant == self._tenant and (self._is_own(x) or bool(await self._included_ancestor(x, depth)))

    async def _included_ancestor(self, x: Execution, depth: int = 0) -> str:
        id = x.origin or (x.parent.id if x.parent is not None else "")
        if id and id not in self._members and depth < _ANCESTOR_DEPTH_MAX:
            ancestor = await self._execution(id)
            self._members[id] = ancestor is not None and await self._includes(ancestor, depth + 1)
        return id if self._members.get(id) else ""

    async def _execution(self, id: str) -> Execution | None:
        try:
            with acting_as(None):
                return await self._leader.executions.find(id)
        except NotFound:
            return None

    def _newest(self, x: Execution) -> Execution:
        ended = self._leader.stores.ended_in_memory(x.id)
        return self._leader.state.executions.get(x.id) or (x if ended is None else ended.execution)

    async def _candidate(self, x: Execution) -> ReencryptionCandidate:
        ancestor, keys, record = (
            await self._included_ancestor(x),
            key_rows_of(self._leader.state),
            encode_execution(x),
        )
        rows = {id: row for id in x.key_rows or [row_id_of(x)] if (row := keys.get(id)) is not None}
        return ReencryptionCandidate(
            x.id,
            record if len(record) <= record_bytes_max else b"",
            encode(rows),
            [id for id, _ in keys.items(x.key_rows[0])] if x.key_rows else [],
            self._workflow if self._is_own(x) else _base_workflow_id(x),
            ancestor,
        )


def row_id_of(x: Execution) -> bytes:
    """Return the id of the key row that the execution has, or will get."""
    if x.key_rows:
        return x.key_rows[0]
    return (
        bytes.fromhex(x.id) if _GENERATED_ID.fullmatch(x.id) else sha256(x.id.encode()).digest()[:ROW_BYTES]
    )


def _base_workflow_id(x: Execution) -> str:
    return x.workflow_id.removesuffix(INLINE_SUFFIX).removesuffix(DRAFT_SUFFIX)


async def replace_record(
    leader: Coordinator, tenant: str, before: bytes, command: ReencryptExecution
) -> None:
    """Propose the re-encrypted record of an execution.

    `before` is the SHA-256 of the record that it was made from. Raises Conflict if that is no longer the latest record.
    """
    new = decode_execution(command.record)
    with acting_as(None), leader.operations.holding_record(new.id):
        await leader.commands.read_barrier()
        x, plan = await leader.executions.live_or_ended(new.id)
        is_last = sha256(encode_execution(x)).digest() == before
        if not is_last and replace(x, payloads=new.payloads) == new:
            # An earlier leader already stored it. If `is_last` holds, an equal record means that only key rows change.
            return
        is_same = (x.number, x.plan, x.status, x.tenant) == (new.number, new.plan, new.status, new.tenant)
        if not is_same or x.tenant != tenant or not is_last:
            raise Conflict(f"execution {x.id} was changed concurrently")
        if all(pin in leader.state.packages for pin in plan.packages):
            await leader.operations.propose_with_definition(command, x, plan, len(encode(command)))
        else:  # the state rejects definitions that cannot run
            command = replace(command, definition=(await leader.definitions.fetch_plan(x.plan), encode(plan)))
            await leader.commands.propose(command, size=len(encode(command)))
