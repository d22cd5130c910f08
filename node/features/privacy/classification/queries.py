"""Leader queries and mutations for data classification and re-encryption."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec import Struct, json, msgpack
from msgspec.structs import replace

from node.cluster.rpc.queries import Mutation, Query
from node.errors import NotFound, RequestInvalid
from node.features.privacy.classification import state
from node.features.privacy.classification.candidates import (
    ReencryptionCandidate,
    ReencryptionCandidateFinder,
    ReencryptionCandidatePage,
    replace_record,
)
from node.features.privacy.classification.data_flow import DataFlowAnalyzer
from node.features.privacy.classification.payload_cleanup import (
    PayloadCleanupProgress,
    advance_payload_cleanup,
)
from node.features.privacy.classification.recipes import ReencryptionRecipe, build_recipe
from node.features.privacy.classification.validation import (
    check_classes,
    check_names,
    classification_warnings,
)
from node.features.privacy.classification.views import DataFlowViewBuilder
from node.features.privacy.protection.data_classes import CLASSES
from node.features.privacy.protection.workflow_classification import added_classification
from node.language.messages import WorkflowClassification
from node.language.plan import Plan
from node.values.classified_format import DataClasses
from node.values.fields import Plain
from thaiyyal.api.workflows.names import VersionPin

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ClassificationView(Struct, frozen=True, array_like=True):
    """The stored classification of a workflow, with warnings about it."""

    marks: WorkflowClassification
    warnings: list[str]


class GetClassification(Query[ClassificationView], frozen=True, tag=1):
    """Returns the stored and inherited classification of a workflow. Raises NotFound."""

    method = "engine.marks"
    allowed_callers = "any node"
    tenant: str
    workflow: str

    async def execute(self, leader: Coordinator) -> ClassificationView:
        marks = added_classification(leader.state, self.tenant, self.workflow, None)
        if marks is None:
            raise NotFound(f"workflow {self.workflow!r} has no stored classification")
        analyzer = DataFlowAnalyzer(leader, self.tenant)
        plan = await analyzer.current_plan(self.workflow)
        analysis = None if plan is None else await analyzer.analyze(plan, marks)
        return ClassificationView(marks, classification_warnings(self.workflow, marks, analysis))


class PutClassificationMutation(Mutation[ClassificationView], frozen=True, tag=210):
    """Validates and stores the classification of a workflow. Raises RequestInvalid or Overloaded."""

    allowed_callers = "any node"
    tenant: str
    workflow: str
    marks: WorkflowClassification

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ClassificationView:
        analyzer, marks, analysis = DataFlowAnalyzer(leader, self.tenant), self.marks, None
        plan = await analyzer.current_plan(self.workflow)
        check_classes(CLASSES.of(leader.state), self.tenant, marks, plan)
        if plan is not None:
            await _check_names(analyzer, self.workflow, marks, plan)
            analysis = await analyzer.analyze(plan, marks)
            marks = replace(marks, hosts=analysis.data_flow.hosts)
        await leader.commands.propose(
            state.PutClassification(self.tenant, self.workflow, marks), size=len(repr(marks))
        )
        return ClassificationView(marks, classification_warnings(self.workflow, marks, analysis))


async def _check_names(
    analyzer: DataFlowAnalyzer, workflow: str, marks: WorkflowClassification, current: Plan
) -> None:
    """Check step and input names against the current version, or else against an upcoming one.

    This allows new steps and inputs to be classified before their version first runs.
    """
    try:
        check_names(marks, current)
    except RequestInvalid:
        for plan in await analyzer.upcoming_plans(workflow):
            with suppress(RequestInvalid):
                check_names(marks, plan)
                return
        raise


class DeleteClassificationMutation(Mutation[None], frozen=True, tag=211):
    """Deletes the stored classification of a workflow. Raises NotFound."""

    allowed_callers = "any node"
    tenant: str
    workflow: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            await leader.commands.propose(state.DeleteClassification(self.tenant, self.workflow))
        except NotFound:
            if not in_doubt:
                raise


class GetDataFlow(Query[Plain], frozen=True, tag=2):
    """Returns the `DataFlowView` of a registered workflow as JSON. Raises NotFound.

    A `version` of None selects the current version.
    """

    method = "engine.marks"
    allowed_callers = "any node"
    tenant: str
    workflow: str
    version: VersionPin

    async def execute(self, leader: Coordinator) -> Plain:
        found = leader.workflows.get(self.workflow, self.version)
        analyzer = DataFlowAnalyzer(leader, self.tenant)
        stored = analyzer.added_classification(self.workflow, bytes.fromhex(found.hash))
        analysis = await analyzer.analyze(
            await analyzer.plan(self.workflow, bytes.fromhex(found.hash)), stored
        )
        view = DataFlowViewBuilder(leader.authorizer.visibility_filter() or (lambda _: True)).view(
            self.workflow, found.version, analysis
        )
        return json.encode(replace(view, warnings=classification_warnings(self.workflow, stored, analysis)))


# ---- re-encryption of past executions ----------------------------------------------------------------------


class ListReencryptionCandidates(Query[ReencryptionCandidatePage], frozen=True, tag=3):
    """Lists the candidates after execution number `after`. Raises NotFound, Conflict or Unavailable."""

    method = "engine.marks"
    tenant: str
    workflow: str
    after: int

    async def execute(self, leader: Coordinator) -> ReencryptionCandidatePage:
        return await ReencryptionCandidateFinder(leader, self.tenant, self.workflow).page(self.after)


class GetReencryptionCandidate(Query[ReencryptionCandidate | None], frozen=True, tag=4):
    """Returns one candidate, typically the parent or fork origin of another."""

    method = "engine.marks"
    tenant: str
    workflow: str
    id: str

    async def execute(self, leader: Coordinator) -> ReencryptionCandidate | None:
        return await ReencryptionCandidateFinder(leader, self.tenant, self.workflow).find(self.id)


class GetReencryptionRecipe(Query[ReencryptionRecipe], frozen=True, tag=5):
    """Returns the recipe for a plan. Raises NotFound or RequestInvalid if the plan is gone or no longer loads."""

    method = "engine.marks"
    tenant: str
    workflow: str
    plan: Plain
    given: dict[str, DataClasses]

    async def execute(self, leader: Coordinator) -> ReencryptionRecipe:
        return await build_recipe(DataFlowAnalyzer(leader, self.tenant), self.workflow, self.plan, self.given)


class ReencryptExecutionMutation(Mutation[None], frozen=True, tag=212):
    """Stores a re-encrypted record (see `replace_record`).

    Only voters may send the re-encryption requests, because they already have the key rows.
    """

    is_remembered = False
    tenant: str
    before: Plain
    command: Plain

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await replace_record(
            leader, self.tenant, self.before, msgpack.decode(self.command, type=state.ReencryptExecution)
        )


class CleanUpReplacedPayloads(Mutation[PayloadCleanupProgress], frozen=True, tag=214):
    """Runs one batch of `advance_payload_cleanup`."""

    tenant: str
    began: float
    after: int

    async def execute(self, leader: Coordinator, in_doubt: bool) -> PayloadCleanupProgress:
        return await advance_payload_cleanup(leader, self.tenant, self.began, self.after)
