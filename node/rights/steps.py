"""What may this step reach? The rules that speak of steps: hosts, secrets, connections, names and folders.

    permit (principal in Workflow::"refund", action == Action::"connect", resource == Host::"api.bank.example:443");
    permit (principal == Step::"refund/pay_out", action == Action::"secret", resource == Secret::"refund_db");

They stand in the same text as the rules about people, and have a schema of their own: a rule is about steps when it
names one of their actions, or a step or workflow as its principal. Each names its actions (step_faults.py), so that
`permit (principal, action, resource)` is about people alone. Pure.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

from node.rights.cedar import Policies
from node.rights.hosts import HostInvalid, is_address, place_of, split_place
from node.rights.judge import SENT_ALONG, Verdict
from node.rights.rules import merged
from node.rights.step_faults import normal_folder
from node.rights.step_schema import (
    STEP_SCHEMA,
    STEP_THINGS,
    actions_of,
    entities_in,
    is_about_steps,
    parts_of,
)
from node.rights.wording import rules_named
from workflow.steps.url_rules import meanings, parse_address

StepAction = Literal["connect", "secret", "identity", "write", "use"]
OPEN_ACTIONS: Final = ("connect", "secret", "use")
"""Until a rule names them."""

_REMEMBERED_MAX: Final = 10_000  # decisions; then they are made anew


class StepName(NamedTuple):
    """Who asks. `workflow`: the id under which it is registered, "" for one that was sent along; `step`: its id."""

    tenant: str
    workflow: str
    step: str

    def __str__(self) -> str:
        """As rules name it: the last `/` is the one between workflow and step."""
        return f"{self.workflow or SENT_ALONG.name}/{self.step.replace('%', '%25').replace('/', '%2F')}"


class StepRights(NamedTuple):
    """What the walls around some steps are built by. Steps with equal rights may share a process."""

    tenant: str
    rules: frozenset[str]  # what the rules say that may be about them
    names: tuple[str, ...]  # of the steps, where these decide as well; else ()
    ports: tuple[int, ...]  # that a permit names; beside one for any host those that a forbid names, too
    addresses: tuple[str, ...]  # IPv4 addresses that a permit names as hosts
    folders: tuple[str, ...]  # that they may write


class StepJudge:
    """The rules for the steps of one tenant, its own and those of all tenants, as they are at a moment."""

    def __init__(self, texts: Iterable[str]) -> None:
        """`texts`: of rules that were read (rules.py)."""
        own = {
            name: _with_whole_folders(each) for name, each in merged(texts).items() if is_about_steps(each)
        }
        self._policies = Policies(own, STEP_SCHEMA)
        self.ruled: Final = frozenset(action for policy in own.values() for action in actions_of(policy))
        """Actions that a rule names."""
        self._forbidding: dict[str, set[str]] = {}
        """Names of the forbids that name a host, by that host."""
        self._folders: set[str] = set()
        """All that a rule names."""
        for name, policy in own.items():
            for kind, id in entities_in(policy):
                if kind == "Host" and policy["effect"] == "forbid":
                    self._forbidding.setdefault(id, set()).add(name)
                elif kind == "Folder":
                    self._folders.add(id)
        self._verdicts: dict[tuple[StepName, str, str, bool], Verdict] = {}

    @property
    def has_walls(self) -> bool:
        """Do the tenant's Python steps run behind walls?"""
        return "connect" in self.ruled

    def decide(self, who: StepName, action: StepAction, thing: str, *, is_public: bool = False) -> Verdict:
        """`thing`: `host:port` in any spelling, the name of a secret or connection, an audience or a folder.
        `is_public`: all addresses of the host are."""
        if action not in self.ruled:
            return open_verdict(action)
        key = who, action, thing, is_public
        found = self._verdicts.get(key)
        if found is None:
            if len(self._verdicts) >= _REMEMBERED_MAX:
                self._verdicts.clear()
            found = self._verdicts[key] = self._decide(*key)
        return found

    def _decide(self, who: StepName, action: StepAction, thing: str, is_public: bool) -> Verdict:
        if action == "write":
            return self._of_folder(who, normal_folder(thing))
        if action != "connect":
            return self._ask(who, action, thing, False)
        try:
            host, port = split_place(thing)
            place = place_of(host, port)
        except HostInvalid:
            return Verdict("no")
        found = self._ask(who, action, place, is_public)
        if found.answer == "yes" and is_address(host := split_place(place)[0]):
            return self.barred(who, host, port) or found
        return found

    def _of_folder(self, who: StepName, path: str) -> Verdict:
        """Yes in a folder that a rule names, if the step may write all of that: walls open no less."""
        found = self._ask(who, "write", path, False)
        if found.answer != "yes":
            return found
        refusal = Verdict("no")
        for folder in sorted(each for each in self._folders if _is_in(path, each)):
            inner = (
                self._ask(who, "write", each, False) for each in sorted(self._folders) if _is_in(each, folder)
            )
            refused = next((verdict for verdict in inner if verdict.answer != "yes"), None)
            if refused is None:
                return found
            refusal = refused
        return refusal

    def _ask(self, who: StepName, action: StepAction, thing: str, is_public: bool) -> Verdict:
        decision = self._policies.ask(*_question(who, action, thing, is_public))
        if decision.errors:
            return Verdict("no", problem=decision.errors[0][:300])
        return Verdict("yes" if decision.is_allowed else "no", decision.rules)

    def barred(self, who: StepName, address: str, port: int) -> Verdict | None:
        """The no of a `forbid` that names this address, which a permitted name has led to; None: there is none."""
        parsed = parse_address(address) if self._forbidding else None
        for each in meanings(parsed) if parsed is not None else ():
            place = place_of(str(each), port)
            if naming := self._forbidding.get(place):
                found = self._ask(who, "connect", place, False)
                rules = tuple(rule for rule in found.rules if rule in naming)
                if rules or found.problem:
                    return Verdict("no", rules, problem=found.problem)
        return None

    def rights(self, steps: Sequence[StepName], *, by_name: bool = False) -> StepRights:
        """Of steps that run in one task. `by_name`: somebody else decides by their names, as a store does."""
        about = [
            policy
            for policy in self._policies.by_name.values()
            if any(_may_be_about(policy, who) for who in steps)
        ]
        by_name = by_name or any(
            policy["conditions"] or "identity" in actions_of(policy) or "secret" in actions_of(policy)
            for policy in about
        )
        permits = [policy for policy in about if policy["effect"] == "permit"]
        places = _places_in(permits)
        is_open = any("connect" in actions_of(policy) and not _places_in([policy]) for policy in permits)
        folders = {
            each
            for each in self._folders
            if any(self.decide(who, "write", each).answer == "yes" for who in steps)
        }
        return StepRights(
            steps[0].tenant,
            frozenset(json.dumps(policy, sort_keys=True) for policy in about),
            tuple(sorted(map(str, steps))) if by_name else (),
            tuple(sorted({port for _, port in (_places_in(about) if is_open else places)})),
            tuple(sorted({host for host, _ in places if is_address(host) and ":" not in host})),
            tuple(sorted(each for each in folders if not any(_is_in(each, it) for it in folders - {each}))),
        )


def open_verdict(action: StepAction) -> Verdict:
    """Where no rule names the action: what steps always could they can, and names and folders need a permit."""
    return Verdict("yes" if action in OPEN_ACTIONS else "no")


def why_not(verdict: Verdict) -> str:
    """Of a no, for people."""
    if verdict.problem:
        return f"a rule fails: {verdict.problem}"
    if verdict.rules:
        return f"{rules_named(verdict.rules, repr)} forbids it"
    return "no rule permits it"


def _may_be_about(policy: Any, who: StepName) -> bool:
    """False only where its scope names another step, workflow or tenant."""
    scope = policy["principal"]
    entity = scope.get("entity") or (scope.get("in") or {}).get("entity")
    return entity is None or entity in _places_of(who)


def _places_of(who: StepName) -> list[dict[str, str]]:
    """The step, its workflow, its tenant."""
    return [
        {"type": "Step", "id": str(who)},
        {"type": "Workflow", "id": who.workflow or SENT_ALONG.name},
        {"type": "Tenant", "id": who.tenant},
    ]


def _places_in(policies: Iterable[Any]) -> list[tuple[str, int]]:
    """(host or domain, port) of all that they name."""
    named = (each for policy in policies for each in entities_in(policy))
    return [split_place(id) for kind, id in named if kind in ("Host", "Domain")]


def _with_whole_folders(policy: Any) -> Any:
    """`resource == Folder::"/a"` is made `in`: walls open a folder with all that is in it, or not at all."""
    scope = policy["resource"]
    if scope["op"] == "==" and scope["entity"]["type"] == "Folder":
        scope["op"] = "in"
    for part in parts_of(policy["conditions"]):
        match part:
            case (
                {"==": {"left": {"Var": "resource"}, "right": named}}
                | {"==": {"left": named, "right": {"Var": "resource"}}}
                | {"contains": {"left": named, "right": {"Var": "resource"}}}
            ) if {kind for kind, _ in entities_in(named)} == {"Folder"}:
                part.clear()
                part["in"] = {"left": {"Var": "resource"}, "right": named}
    return policy


def _is_in(path: str, folder: str) -> bool:
    return path == folder or path.startswith(folder.rstrip("/") + "/")


def _question(who: StepName, action: str, thing: str, is_public: bool) -> tuple[dict[str, Any], str]:
    """(request, entities) as Cedar takes them."""
    step, workflow, tenant = _places_of(who)
    what, above = _resource(action, thing, is_public)
    entities = [
        _entity(step, [workflow]),
        _entity(workflow, [tenant]),
        _entity(what, [tenant] if action in ("secret", "use") else above),
    ]
    request = {"principal": step, "action": {"type": "Action", "id": action}, "resource": what, "context": {}}
    return request, json.dumps(entities)


def _resource(action: str, thing: str, is_public: bool) -> tuple[dict[str, str], list[dict[str, str]]]:
    """The thing, and all that it is in."""
    if action == "connect":
        host, _, port = thing.rpartition(":")
        labels = [] if is_address(host) else host.split(".")
        domains = [".".join(labels[begin:]) for begin in range(len(labels))] + [""] * is_public
        return {"type": "Host", "id": thing}, [{"type": "Domain", "id": f"{each}:{port}"} for each in domains]
    if action == "write":
        parts = thing.split("/")
        folders = ["/".join(parts[:end]) or "/" for end in range(1, len(parts))]
        return {"type": "Folder", "id": thing}, [
            {"type": "Folder", "id": each} for each in folders if each != thing
        ]
    return {"type": STEP_THINGS[action], "id": thing}, []


def _entity(uid: Mapping[str, str], parents: Iterable[Mapping[str, str]]) -> Any:
    return {"uid": uid, "parents": list(parents), "attrs": {}}
