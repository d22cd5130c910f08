"""Builds the files of a template from a workflow and the previously published version, if any."""

from __future__ import annotations

import copy
import json
import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Any, Final

from node.features.templates.format.origin import KEY as ORIGIN_KEY
from node.features.templates.format.parameters import Path, target_path, value_at
from node.features.templates.format.publishing.addresses import MAIL, is_example_domain
from node.features.templates.format.publishing.proposals import (
    ORIGIN,
    ParameterProposal,
    input_name,
    propose_parameters,
)
from node.features.templates.format.requirements import FIRST_PARTY_PREFIX, FIRST_PARTY_SYSTEMS
from node.features.templates.format.template import Tree, read_template
from node.language.loading.source import decode_text
from node.language.versions.layout import as_json, format_json_like, parse_tree

DECLINED: Final = "declined"
"""The key in template.json that lists the targets which should not be proposed again."""
_NOT_PUBLISHED: Final = (ORIGIN_KEY, "_samples")
_CLUSTER_SPECIFIC_KEYS: Final = ("workflow", "version", "calendar", "on_closed", "after", "tell", "tags")
"""Schedule keys that only make sense in one cluster and are not published."""
_README: Final = """# {title}

{description}

## Before you use it
List the prerequisites: tables, folders, accounts and their permissions.

## Change it
Describe what users typically customize, apart from the parameters.
"""


class TemplateDraft:
    """A template that is being prepared for publication: its workflow and `metadata` (template.json).

    `existing_files` is the current content of its folder. `schedule`, if given, replaces the schedule suggested there.
    `replaced` maps addresses to their placeholders, for use in new samples. `notes` collects messages for the user.

    Raises `TemplateInvalid` if the existing files are invalid.
    """

    def __init__(
        self, name: str, workflow: Tree, existing_files: Mapping[str, bytes], schedule: Tree | None = None
    ) -> None:
        self.name, self.existing_files = name, existing_files
        self.workflow = _publishable_copy(workflow, name)
        self.samples: dict[str, Tree] = {}
        self.replaced: dict[str, str] = {}
        self.notes: list[str] = []
        self.old = read_template(name, existing_files) if existing_files else None
        title, description = (workflow.get(key) for key in ("name", "description"))
        self.metadata: Tree = (
            json.loads(decode_text(existing_files["template.json"]))
            if existing_files
            else {
                "title": title[:200] if isinstance(title, str) and title.strip() else name,
                "description": description[:1000] if isinstance(description, str) else "",
                "version": "1.0.0",
                "tags": [],
                "licence": "",
            }
        )
        self.parameters: dict[str, Tree] = self.metadata.setdefault("parameters", {})
        if schedule is not None:
            self.metadata["schedule"] = {
                key: each for key, each in schedule.items() if key not in _CLUSTER_SPECIFIC_KEYS
            }
        self._document = {"workflow": self.workflow, "schedule": self.metadata.get("schedule")}
        self._old_document: Tree = {
            "workflow": self.old.workflow if self.old else {},
            "schedule": self.old and self.old.about.schedule,
        }
        self.settled: list[tuple[ParameterProposal, str]] = []
        """Proposals that an existing parameter already covers, each with that parameter's name."""
        # An unchanged schedule was already reviewed, so it yields no proposals.
        proposals = propose_parameters(self._document | ({"schedule": None} if schedule is None else {}))
        self.proposals = self._reapply_parameters(proposals)
        """Proposals that the user has not yet accepted or declined."""

    def accept(self, proposal: ParameterProposal, name: str) -> None:
        """Turn the proposal into a parameter. `name` must pass `is_name_available`."""
        self.parameters[name] = proposal.declaration(name)
        self._replace_value(proposal, input_name(name), proposal.default(name))

    def decline(self, proposal: ParameterProposal) -> None:
        """Leave the proposal's value in the workflow, and do not propose it again."""
        self.metadata[DECLINED] = [*self._declined(), *proposal.at]

    def is_name_available(self, proposal: ParameterProposal, name: str) -> bool:
        """Return whether `name` can be used for the proposal without clashing with a parameter or input."""
        is_input = proposal.kind == "origin" and input_name(name) in (self.workflow.get("inputs") or ())
        return name not in self.parameters and not is_input

    def files(self) -> dict[str, bytes]:
        """Return all files of the template folder. Existing files retain their formatting."""
        trees = {"workflow.json": self.workflow, "template.json": self.metadata}
        trees |= {f"samples/{name}.json": sample for name, sample in self.samples.items()}
        description = self.metadata.get("description") or "Say what it does, and for whom."
        readme = _README.format(title=self.metadata["title"], description=description).replace("<", r"\<")
        written = {path: _serialize(tree, self.existing_files.get(path)) for path, tree in trees.items()}
        return {"README.md": readme.encode(errors="replace"), **self.existing_files, **written}

    def _declined(self) -> list[str]:
        declined = self.metadata.get(DECLINED)
        return declined if isinstance(declined, list) else []

    def _reapply_parameters(self, proposals: list[ParameterProposal]) -> list[ParameterProposal]:
        """Apply the previously published parameters, and return the proposals that they do not cover.

        A parameter that replaced a value before does so again, including at new occurrences of the value.
        """
        paths = {at: target_path(at, self._document) for each in proposals for at in each.at}
        for name, declared in self.parameters.items():
            for proposal in [each for each in proposals if each.kind == "origin"]:
                if (read := self._previous_input_name(proposal)) and f"inputs.{read}" in _targets_of(
                    declared
                ):
                    self._replace_value(
                        proposal, read, self._old_document["workflow"]["inputs"][read].get("default")
                    )
                    self.settled.append((proposal, name))
                    proposals.remove(proposal)
        covered: set[str] = set()
        for name, declared in list(self.parameters.items()):
            targets = [at for at in _targets_of(declared) if target_path(at, self._document)]
            for at in sorted(set(_targets_of(declared)) - set(targets)):
                self.notes.append(
                    f"the workflow no longer has {at}, so it was removed from the parameter {name}"
                )
            if not targets:
                del self.parameters[name]
            elif targets != _targets_of(declared):
                declared["at"] = targets
            for at in targets:
                path = target_path(at, self._document)
                inside = {other for other, each in paths.items() if each[: len(path)] == path[: len(each)]}
                covered |= inside
                if inside or declared.get("required") is True:
                    self._restore(at, path, [each for each in proposals if inside.intersection(each.at)])
        for proposal in proposals:
            owner = next(
                (name for name, each in self.parameters.items() if {*_targets_of(each)} & {*proposal.at}), ""
            )
            proposal.at = [at for at in proposal.at if at not in covered and at not in self._declined()]
            if owner and proposal.kind != "origin":
                self.settled.append((proposal, owner))
                self._extend(owner, proposal)
        return [each for each in proposals if each.at]

    def _restore(self, at: str, path: Path, proposals: Collection[ParameterProposal]) -> None:
        with suppress(LookupError):
            if old := target_path(at, self._old_document):
                default = value_at(self._old_document, old)
                value_at(self._document, path[:-1])[path[-1]] = copy.deepcopy(default)
                for each in proposals:
                    self._note_replaced(each, default)

    def _extend(self, name: str, proposal: ParameterProposal) -> None:
        declared = self.parameters[name]
        if proposal.at:
            self._replace_value(
                proposal, "", value_at(self._document, target_path(_targets_of(declared)[0], self._document))
            )
            declared["at"], proposal.at = [*_targets_of(declared), *proposal.at], []

    def _previous_input_name(self, proposal: ParameterProposal) -> str:
        """Return the input that one of the proposal's URLs started with in the published version, or ""."""
        for path in filter(None, (target_path(at, self._old_document) for at in proposal.at)):
            found = re.match(r"\{\{ inputs\.(\w+) \}\}", str(value_at(self._old_document, path)))
            if (
                found
                and target_path(f"inputs.{found[1]}", self._old_document)
                and not target_path(f"inputs.{found[1]}", self._document)
            ):
                return found[1]
        return ""

    def _replace_value(self, proposal: ParameterProposal, input: str, default: Any) -> None:
        for path in [target_path(at, self._document) for at in proposal.at]:
            holder = value_at(self._document, path[:-1])
            if proposal.kind == "origin":
                holder[path[-1]] = f"{{{{ inputs.{input} }}}}{holder[path[-1]].removeprefix(proposal.value)}"
            else:
                holder[path[-1]] = copy.deepcopy(default)
        if proposal.kind == "origin":
            declared = {input: {"type": "string", "default": default}}
            self.workflow["inputs"] = (self.workflow.get("inputs") or {}) | declared
        self._note_replaced(proposal, default)

    def _note_replaced(self, proposal: ParameterProposal, default: Any) -> None:
        """Record the placeholder for an address, because responses and errors in samples often echo it."""
        if proposal.kind == "mail" and (new := MAIL.search(str(default))):
            olds = [each[0] for each in MAIL.finditer(str(proposal.value)) if not is_example_domain(each[2])]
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
    """Convert text to a template, sample or parameter name, or to "" if it has no usable characters."""
    return re.sub(r"[^a-z0-9_-]+", between, text.lower()).strip("-_")[:60]


def next_version(version: str) -> str:
    """Return the next minor version (1.4.2 becomes 1.5.0). In other formats, increment the last number."""
    if found := re.fullmatch(r"(v?\d+)\.(\d+)\.\d+", version):
        return f"{found[1]}.{int(found[2]) + 1}.0"
    raised, count = re.subn(r"\d+(?=\D*$)", lambda last: f"{int(last[0]) + 1:0{len(last[0])}}", version)
    return raised if count else f"{version}.1"


def _publishable_copy(workflow: Tree, name: str) -> Tree:
    """Return a copy of the workflow without its origin, sample data and first-party package pins.

    First-party packages take their version from the release that uses the template.
    """
    tree = copy.deepcopy({key: each for key, each in workflow.items() if key not in _NOT_PUBLISHED})
    tree["workflow_id"] = name
    if isinstance(pins := tree.get("packages"), dict):
        own = {FIRST_PARTY_PREFIX + each for each in FIRST_PARTY_SYSTEMS}
        tree["packages"] = {package: pin for package, pin in pins.items() if package not in own}
        if not tree["packages"]:
            del tree["packages"]
    return tree


def _targets_of(declared: Tree) -> list[str]:
    at = declared.get("at")
    return [each for each in (at if isinstance(at, list) else [at]) if isinstance(each, str)]


def _serialize(tree: Tree, before: bytes | None) -> bytes:
    if before is None:
        return (as_json(tree, "  ") + "\n").encode()
    model = decode_text(before)
    return (
        before if json.loads(model) == tree else format_json_like(parse_tree(as_json(tree)), model).encode()
    )
