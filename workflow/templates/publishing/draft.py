"""A template in the making: a workflow, and what was published under its name before."""

from __future__ import annotations

import copy
import json
import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Any, Final

from workflow.source import decode_text
from workflow.templates.needs import OWN_PREFIX, OWN_SYSTEMS
from workflow.templates.origin import KEY as ORIGIN_KEY
from workflow.templates.parameters import Path, path_of, value_at
from workflow.templates.publishing.addresses import MAIL, is_for_examples
from workflow.templates.publishing.proposals import ORIGIN, Proposal, input_name, proposals_in
from workflow.templates.template import Tree, read_template
from workflow.versions.layout import as_json, json_like, tree_of

DECLINED: Final = "declined"
"""In template.json: the places that are not proposed again."""
_NOT_PUBLISHED: Final = (ORIGIN_KEY, "_samples")
_OF_ONE_CLUSTER: Final = ("workflow", "version", "calendar", "on_closed", "after", "tell", "tags")
"""Of a schedule."""
_README: Final = """# {title}

{description}

## Before you use it
Say what has to be there: tables, folders, accounts and their rights.

## Change it
Say what people usually adapt, beside the parameters.
"""


class Draft:
    """Owner of the workflow and of `about`, which is template.json. `before`: the files that its folder has.
    `schedule`: takes the place of what that suggests.

    `replaced`: what has taken the place of addresses, for the texts of new samples. `notes`: for the person.
    Raises TemplateInvalid for what is there."""

    def __init__(
        self, name: str, workflow: Tree, before: Mapping[str, bytes], schedule: Tree | None = None
    ) -> None:
        self.name, self.before = name, before
        self.workflow = _to_publish(workflow, name)
        self.samples: dict[str, Tree] = {}
        self.replaced: dict[str, str] = {}
        self.notes: list[str] = []
        self.old = read_template(name, before) if before else None
        title, description = (workflow.get(key) for key in ("name", "description"))
        self.about: Tree = (
            json.loads(decode_text(before["template.json"]))
            if before
            else {
                "title": title[:200] if isinstance(title, str) and title.strip() else name,
                "description": description[:1000] if isinstance(description, str) else "",
                "version": "1.0.0",
                "tags": [],
                "licence": "",
            }
        )
        self.parameters: dict[str, Tree] = self.about.setdefault("parameters", {})
        if schedule is not None:
            self.about["schedule"] = {
                key: each for key, each in schedule.items() if key not in _OF_ONE_CLUSTER
            }
        self._whole = {"workflow": self.workflow, "schedule": self.about.get("schedule")}
        self._old: Tree = {
            "workflow": self.old.workflow if self.old else {},
            "schedule": self.old and self.old.about.schedule,
        }
        self.settled: list[tuple[Proposal, str]] = []
        """With the names of the parameters that were there for them."""
        # A schedule that stays as it was has been decided on.
        proposals = proposals_in(self._whole | ({"schedule": None} if schedule is None else {}))
        self.proposals = self._keep_parameters(proposals)
        """Those on which nobody has decided yet."""

    def accept(self, proposal: Proposal, name: str) -> None:
        """Under a name that `is_free`."""
        self.parameters[name] = proposal.declared(name)
        self._put(proposal, input_name(name), proposal.default(name))

    def decline(self, proposal: Proposal) -> None:
        """Its value stays."""
        self.about[DECLINED] = [*self._declined(), *proposal.at]

    def is_free(self, proposal: Proposal, name: str) -> bool:
        """Can the proposal have this name?"""
        is_input = proposal.kind == "origin" and input_name(name) in (self.workflow.get("inputs") or ())
        return name not in self.parameters and not is_input

    def files(self) -> dict[str, bytes]:
        """All of the folder. Those that were there keep their layout."""
        trees = {"workflow.json": self.workflow, "template.json": self.about}
        trees |= {f"samples/{name}.json": sample for name, sample in self.samples.items()}
        description = self.about.get("description") or "Say what it does, and for whom."
        readme = _README.format(title=self.about["title"], description=description).replace("<", r"\<")
        written = {path: _written(tree, self.before.get(path)) for path, tree in trees.items()}
        return {"README.md": readme.encode(errors="replace"), **self.before, **written}

    def _declined(self) -> list[str]:
        declined = self.about.get(DECLINED)
        return declined if isinstance(declined, list) else []

    def _keep_parameters(self, proposals: list[Proposal]) -> list[Proposal]:
        """Where one has hidden a value it does so again, also at new places of that value."""
        paths = {at: path_of(at, self._whole) for each in proposals for at in each.at}
        for name, declared in self.parameters.items():
            for proposal in [each for each in proposals if each.kind == "origin"]:
                if (read := self._input_read(proposal)) and f"inputs.{read}" in _places(declared):
                    self._put(proposal, read, self._old["workflow"]["inputs"][read].get("default"))
                    self.settled.append((proposal, name))
                    proposals.remove(proposal)
        covered: set[str] = set()
        for name, declared in list(self.parameters.items()):
            places = [at for at in _places(declared) if path_of(at, self._whole)]
            for at in sorted(set(_places(declared)) - set(places)):
                self.notes.append(
                    f"the workflow has no {at} any more: that is taken out of the parameter {name}"
                )
            if not places:
                del self.parameters[name]
            elif places != _places(declared):
                declared["at"] = places
            for at in places:
                path = path_of(at, self._whole)
                inside = {other for other, each in paths.items() if each[: len(path)] == path[: len(each)]}
                covered |= inside
                if inside or declared.get("required") is True:
                    self._restore(at, path, [each for each in proposals if inside.intersection(each.at)])
        for proposal in proposals:
            owner = next(
                (name for name, each in self.parameters.items() if {*_places(each)} & {*proposal.at}), ""
            )
            proposal.at = [at for at in proposal.at if at not in covered and at not in self._declined()]
            if owner and proposal.kind != "origin":
                self.settled.append((proposal, owner))
                self._extend(owner, proposal)
        return [each for each in proposals if each.at]

    def _restore(self, at: str, path: Path, proposals: Collection[Proposal]) -> None:
        with suppress(LookupError):
            if old := path_of(at, self._old):
                default = value_at(self._old, old)
                value_at(self._whole, path[:-1])[path[-1]] = copy.deepcopy(default)
                for each in proposals:
                    self._note_replaced(each, default)

    def _extend(self, name: str, proposal: Proposal) -> None:
        declared = self.parameters[name]
        if proposal.at:
            self._put(proposal, "", value_at(self._whole, path_of(_places(declared)[0], self._whole)))
            declared["at"], proposal.at = [*_places(declared), *proposal.at], []

    def _input_read(self, proposal: Proposal) -> str:
        """With which one of its places began when it was last published."""
        for path in filter(None, (path_of(at, self._old) for at in proposal.at)):
            found = re.match(r"\{\{ inputs\.(\w+) \}\}", str(value_at(self._old, path)))
            if (
                found
                and path_of(f"inputs.{found[1]}", self._old)
                and not path_of(f"inputs.{found[1]}", self._whole)
            ):
                return found[1]
        return ""

    def _put(self, proposal: Proposal, input: str, default: Any) -> None:
        for path in [path_of(at, self._whole) for at in proposal.at]:
            holder = value_at(self._whole, path[:-1])
            if proposal.kind == "origin":
                holder[path[-1]] = f"{{{{ inputs.{input} }}}}{holder[path[-1]].removeprefix(proposal.value)}"
            else:
                holder[path[-1]] = copy.deepcopy(default)
        if proposal.kind == "origin":
            declared = {input: {"type": "string", "default": default}}
            self.workflow["inputs"] = (self.workflow.get("inputs") or {}) | declared
        self._note_replaced(proposal, default)

    def _note_replaced(self, proposal: Proposal, default: Any) -> None:
        """Answers and errors repeat what they were sent to."""
        if proposal.kind == "mail" and (new := MAIL.search(str(default))):
            olds = [each[0] for each in MAIL.finditer(str(proposal.value)) if not is_for_examples(each[2])]
            self.replaced |= dict.fromkeys(olds, new[0])
        elif proposal.kind in ("url", "origin") and (new := ORIGIN.match(str(default))):
            old = ORIGIN.match(proposal.value)
            assert old is not None
            self.replaced |= {proposal.value: default, old[1] + old[2]: new[0]}
            if "." in old[2] or ":" in old[2]:
                self.replaced[old[2]] = new[2]
        elif proposal.kind == "host" and isinstance(default, str) and "." in proposal.value:
            self.replaced[proposal.value] = default


def slug_of(text: str, *, between: str = "-") -> str:
    """A name of a template, a sample or a parameter that is like it; empty where it has nothing to make one of."""
    return re.sub(r"[^a-z0-9_-]+", between, text.lower()).strip("-_")[:60]


def next_version(version: str) -> str:
    """1.4.2 is followed by 1.5.0; of another form the last number rises."""
    if found := re.fullmatch(r"(v?\d+)\.(\d+)\.\d+", version):
        return f"{found[1]}.{int(found[2]) + 1}.0"
    raised, count = re.subn(r"\d+(?=\D*$)", lambda last: f"{int(last[0]) + 1:0{len(last[0])}}", version)
    return raised if count else f"{version}.1"


def _to_publish(workflow: Tree, name: str) -> Tree:
    """The project's own packages are those of the release that uses the template."""
    tree = copy.deepcopy({key: each for key, each in workflow.items() if key not in _NOT_PUBLISHED})
    tree["workflow_id"] = name
    if isinstance(pins := tree.get("packages"), dict):
        own = {OWN_PREFIX + each for each in OWN_SYSTEMS}
        tree["packages"] = {package: pin for package, pin in pins.items() if package not in own}
        if not tree["packages"]:
            del tree["packages"]
    return tree


def _places(declared: Tree) -> list[str]:
    at = declared.get("at")
    return [each for each in (at if isinstance(at, list) else [at]) if isinstance(each, str)]


def _written(tree: Tree, before: bytes | None) -> bytes:
    if before is None:
        return (as_json(tree, "  ") + "\n").encode()
    model = decode_text(before)
    return before if json.loads(model) == tree else json_like(tree_of(as_json(tree)), model).encode()
