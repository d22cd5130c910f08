"""What nodes ask the leader about marks."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec import Struct, json, msgpack
from msgspec.structs import replace

from node.cluster.questions import Change, Question
from node.errors import NotFound, RequestInvalid
from node.features.marks import state
from node.features.marks.checking import check_classes, check_names, warnings_of
from node.features.marks.leftovers import Searched, search
from node.features.marks.older import Family, Older, OlderPage, replace_record
from node.features.marks.recipes import Recipe, recipe_of
from node.features.marks.views import Viewing
from node.features.marks.ways import Ways
from node.values.fields import Plain
from node.values.marked import Classes
from thaiyyal.names import Pin
from workflow.messages import Marks
from workflow.plan import Plan

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class MarksView(Struct, frozen=True, array_like=True):
    """The kept marks of a workflow."""

    marks: Marks
    warnings: list[str]


class GetMarks(Question[MarksView], frozen=True, tag=1):
    """Raises NotFound."""

    method = "engine.marks"
    asked_by = "any node"
    tenant: str
    workflow: str

    async def answer(self, leader: Coordinator) -> MarksView:
        marks = leader.state.marks.get((self.tenant, self.workflow))
        if marks is None:
            raise NotFound(f"no marks are kept for the workflow {self.workflow!r}")
        ways = Ways(leader, self.tenant)
        plan = await ways.current(self.workflow)
        followed = None if plan is None else await ways.follow(plan, marks)
        return MarksView(marks, warnings_of(self.workflow, marks, followed))


class PutMarks(Change[MarksView], frozen=True, tag=210):
    """Raises RequestInvalid, Overloaded."""

    asked_by = "any node"
    tenant: str
    workflow: str
    marks: Marks

    async def answer(self, leader: Coordinator, in_doubt: bool) -> MarksView:
        ways, marks, followed = Ways(leader, self.tenant), self.marks, None
        plan = await ways.current(self.workflow)
        check_classes(leader.state.classes, self.tenant, marks, plan)
        if plan is not None:
            await _check_names(ways, self.workflow, marks, plan)
            followed = await ways.follow(plan, marks)
            marks = replace(marks, hosts=followed.way.hosts)
        await leader.propose(state.PutMarks(self.tenant, self.workflow, marks), size=len(repr(marks)))
        return MarksView(marks, warnings_of(self.workflow, marks, followed))


async def _check_names(ways: Ways, workflow: str, marks: Marks, current: Plan) -> None:
    """What is new in a version may be marked before that gets its first start."""
    try:
        check_names(marks, current)
    except RequestInvalid:
        for plan in await ways.coming(workflow):
            with suppress(RequestInvalid):
                check_names(marks, plan)
                return
        raise


class DeleteMarks(Change[None], frozen=True, tag=211):
    """Raises NotFound."""

    asked_by = "any node"
    tenant: str
    workflow: str

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            await leader.propose(state.DeleteMarks(self.tenant, self.workflow))
        except NotFound:
            if not in_doubt:
                raise


class GetWay(Question[Plain], frozen=True, tag=2):
    """A WayView in JSON, of a registered workflow; `version` None: the current one. Raises NotFound."""

    method = "engine.marks"
    asked_by = "any node"
    tenant: str
    workflow: str
    version: Pin

    async def answer(self, leader: Coordinator) -> Plain:
        found = leader.get_workflow(self.workflow, self.version)
        ways = Ways(leader, self.tenant)
        kept = ways.kept(self.workflow)
        followed = await ways.follow(await ways.plan(self.workflow, bytes.fromhex(found.hash)), kept)
        view = Viewing(leader.rights.sees() or (lambda _: True)).view(self.workflow, found.version, followed)
        return json.encode(replace(view, warnings=warnings_of(self.workflow, kept, followed)))


# ---- executions from before the marks -----------------------------------------------------------------------------


class ListOlder(Question[OlderPage], frozen=True, tag=3):
    """Those behind the number `after`. Raises NotFound, Conflict, Unavailable."""

    method = "engine.marks"
    tenant: str
    workflow: str
    after: int

    async def answer(self, leader: Coordinator) -> OlderPage:
        return await Family(leader, self.tenant, self.workflow).page(self.after)


class GetOlder(Question[Older | None], frozen=True, tag=4):
    """The parent or origin of one of them."""

    method = "engine.marks"
    tenant: str
    workflow: str
    id: str

    async def answer(self, leader: Coordinator) -> Older | None:
        return await Family(leader, self.tenant, self.workflow).one(self.id)


class GetRecipe(Question[Recipe], frozen=True, tag=5):
    """Raises NotFound, RequestInvalid for a plan that is not kept, or does not load any more."""

    method = "engine.marks"
    tenant: str
    workflow: str
    plan: Plain
    given: dict[str, Classes]

    async def answer(self, leader: Coordinator) -> Recipe:
        return await recipe_of(Ways(leader, self.tenant), self.workflow, self.plan, self.given)


class Reseal(Change[None], frozen=True, tag=212):
    """See `replace_record`. Only voters ask these: they have the rows of keys anyway."""

    is_remembered = False
    tenant: str
    before: Plain
    command: Plain

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        await replace_record(
            leader, self.tenant, self.before, msgpack.decode(self.command, type=state.Reseal)
        )


class DropReplaced(Change[Searched], frozen=True, tag=214):
    """See `leftovers.search`."""

    tenant: str
    began: float
    after: int

    async def answer(self, leader: Coordinator, in_doubt: bool) -> Searched:
        return await search(leader, self.tenant, self.began, self.after)
