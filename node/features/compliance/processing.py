"""The record of processing: which workflow handles which classes of data, who may see them, where they go, and how long
they stay. Of each workflow the last version before the period's end, with the marks and rules of the state."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from node.coordinator.leader.slowly import slowly
from node.coordinator.run.marking import marks_of
from node.coordinator.state.audit_records import clean
from node.coordinator.state.releases import DRAWS
from node.coordinator.state.workflows import Version, Workflow
from node.features.compliance.findings import Activity, span_text
from node.features.compliance.of_state import Survey, ms
from node.rights.permissions import RULES, Permission
from node.rights.rules import rules_of
from node.tenants import key_of
from node.values.marked import joined
from thaiyyal.names import LIVE
from workflow.classes.way import COMPUTED, Exit, Way, way_of
from workflow.classes.written import EVERY_INPUT
from workflow.messages import Marks

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

workflows_max: Final = 1_000
"""With marked data, in one record; it says how many more there are."""
_NAMED_MAX: Final = 30
"""Rules, or places, in one line."""
_PLACES: Final = {"http": "", "client": "HTTP client ", "python": "Python step ", "sub_workflow": "workflow "}

_Key = tuple[str, str]


class Processing:
    """`begin`, then `step` while anything is `waiting`, then `finish`."""

    def __init__(self, leader: Coordinator, survey: Survey) -> None:
        self._leader, self._survey = leader, survey
        self.waiting: dict[_Key, None] = {}
        self._handed: dict[_Key, tuple[str, ...]] = {}  # by the workflows that start it
        self._ways: dict[_Key, tuple[Version, list[str], Way]] = {}  # with their subjects
        self._left_out: set[_Key] = set()

    async def begin(self) -> None:
        """Find the workflows that have marks."""
        async for key in slowly(self._survey.workflows):
            version = self._version(key)
            if version is not None and self._marks(key, version) is not None:
                self.waiting[key] = None

    async def step(self) -> None:
        """Follow the classes through one workflow, off the loop."""
        key = next(iter(self.waiting))
        version = self._version(key)
        if key not in self._ways and len(self._ways) >= workflows_max:
            self._left_out.add(key)
        elif version is not None:
            marks = self._marks(key, version) or Marks()
            every = joined(marks.inputs.get(EVERY_INPUT, ()), self._handed.get(key, ()))
            marks = replace(marks, inputs=marks.inputs | ({EVERY_INPUT: every} if every else {}))
            leader = self._leader
            whole = (
                await leader._definitions.compiled(await leader.fetch_plan(version.plan), version.plan)
            ).whole
            assert whole is not None, "the language's compiler gives it"
            plan = await asyncio.to_thread(whole)
            way = await asyncio.to_thread(way_of, plan, marks)
            of_items = [f"each item of step {id}" for id in plan.definition.written.item_subjects]
            self._ways[key] = version, _some([clean(each) for each in (*marks.subjects, *of_items)]), way
            del self.waiting[key]
            self._hand_on(key[0], way)
            return
        del self.waiting[key]

    async def finish(self) -> tuple[list[Activity], int]:
        """(the record, workflows that it leaves out). The survey gets what it shows."""
        survey, record = self._survey, list[Activity]()
        seen_by: dict[_Key, list[str]] = {}
        for (tenant, id), (version, subjects, way) in sorted(self._ways.items()):
            await asyncio.sleep(0)
            origin = ("registerWorkflow", id)
            has_subject = bool(subjects) or (tenant, id) in self._handed  # then it has that of its parent
            survey.judge("subjects-named", "" if has_subject else f"{id} has no subject", tenant, origin)
            computed = ", ".join(each.step for each in way.exits if each.to == COMPUTED)
            survey.judge(
                "recipients-named", computed and f"{id} computes it in step {computed}", tenant, origin
            )
            for name in way.classes:
                if (tenant, name) not in seen_by:
                    texts = self._leader.state.rights.texts_for(tenant)
                    seen_by[tenant, name] = _some(await asyncio.to_thread(readers_of, texts, tenant, name))
                    what = (
                        ""
                        if self._keep_s(tenant, name) is not None
                        else f"class {name} is kept as the history is"
                    )
                    survey.judge("classes-expire", what, tenant, ("putClass", name))
                places = _some(sorted({_place(each) for each in way.exits if name in each.classes}))
                said = (clean(version.description), name, subjects, seen_by[tenant, name], places)
                record.append(Activity(tenant, id, version.version, *said, self._kept(tenant, id, name)))
        return record, len(self._left_out)

    def _version(self, key: _Key) -> Version | None:
        workflow = self._leader.state.workflows.get(key_of(*key))
        return None if workflow is None else live_at(workflow, self._survey.at)

    def _marks(self, key: _Key, version: Version) -> Marks | None:
        state = self._leader.state
        return marks_of(state, *key, state.definitions[version.plan].plan)

    def _hand_on(self, tenant: str, way: Way) -> None:
        """A workflow that a step starts handles what it is given: perhaps in any of its inputs."""
        for each in way.exits:
            known = self._handed.get((tenant, each.to), ())
            if each.kind == "sub_workflow" and each.to != COMPUTED and joined(known, each.classes) != known:
                self._handed[tenant, each.to] = joined(known, each.classes)
                self.waiting[tenant, each.to] = None

    def _keep_s(self, tenant: str, name: str) -> float | None:
        row = self._leader.state.classes.named(tenant, name)
        return row.keep_s if row is not None else None

    def _kept(self, tenant: str, workflow: str, name: str) -> str:
        own = self._keep_s(tenant, name)
        span = span_text(ms(self._leader.settings.history_keep_s if own is None else own))
        return f"{span} after the end of an execution{', as its history' if own is None else ''}, unless it is held"


def live_at(workflow: Workflow, at_ms: int) -> Version | None:
    """In the middle of a release its old version. Where the kept moves do not tell, the newest of that time."""
    moves = [move for move in workflow.moves if move.label == LIVE]
    number = moves[0].old if moves else workflow.current.version
    for move in moves:
        if ms(move.at) < at_ms:
            number = move.new if move.share == DRAWS else move.old
    versions = workflow.numbered(number), *reversed(workflow.versions)
    return next((each for each in versions if each is not None and ms(each.created_at) < at_ms), None)


def _place(exit: Exit) -> str:
    if exit.kind == "cache":
        return "the cache"
    return clean(
        f"{_PLACES[exit.kind]}{exit.to}" if exit.to != COMPUTED else f"(computed in step {exit.step})"
    )


def _some(texts: list[str]) -> list[str]:
    return texts if len(texts) <= _NAMED_MAX else [*texts[:_NAMED_MAX], f"and {len(texts) - _NAMED_MAX} more"]


def readers_of(texts: tuple[str, ...], tenant: str, name: str) -> list[str]:
    """The role that sees a class, and the rules that may say otherwise."""
    found = [f"role {RULES[Permission.DATA_READ].role}"]
    for rule in (rule for text in texts for rule in rules_of(text) if not rule.of_steps):
        policy = json.loads(rule.meaning)
        actions, things = list(_named(policy["action"])), list(_named(policy["resource"]))
        is_of_class = policy["resource"].get("entity_type", "Class") == "Class" and all(
            thing in (("Tenant", tenant), ("Class", name)) for thing in things
        )
        if is_of_class and (not actions or ("Action", Permission.DATA_READ) in actions):
            who = "".join(f"{kind.lower()} {id}" for kind, id in _named(policy["principal"])) or "anybody"
            how = f"rule {rule.id}{', under conditions' if policy['conditions'] else ''}"
            found.append(clean(f"{'' if rule.permits else 'not '}{who} ({how})"))
    return found


def _named(scope: Any) -> Iterator[tuple[str, str]]:
    """(type, id) of what a part of a rule's head names."""
    scope = scope.get("in", scope)
    for entity in [scope["entity"]] if "entity" in scope else scope.get("entities", ()):
        yield entity["type"], entity["id"]
