"""Implements `templates publish`: drafts a workflow and those it calls, then checks, shows and writes them."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import Any, Final

import click
import msgspec

from cli.common import exits
from cli.common.files import read_workflow_file
from cli.common.node_calls import call_node
from cli.common.options import confirm
from cli.templates.catalogue_folders import CatalogueIndexResult, write_catalogue_index
from cli.templates.check_command import NodeVaultScanner, hidden_files, print_findings, run_sample_quietly
from cli.templates.new_samples import SampleCollector, to_plain_json, value_lines
from cli.templates.publish_options import PublishOptions
from cli.ui.output import note, print_json
from cli.ui.text import abbreviate_list, one_line
from cli.workflows.definition_files import code_of
from node.features.templates.folder import read_template_files
from node.features.templates.format.index import PACKAGES, SIGNATURE, CatalogueRefused, CatalogueSizeCounter
from node.features.templates.format.publishing.checks import ALLOWED, TemplateFinding, check_template
from node.features.templates.format.publishing.draft import TemplateDraft, next_version, slug_of
from node.features.templates.format.publishing.fragments import extract_fragments
from node.features.templates.format.publishing.proposals import ParameterProposal
from node.features.templates.format.requirements import steps_in, workflow_requirements
from node.features.templates.format.template import NAME, TemplateInvalid, Tree
from node.language.versions.calls import find_sub_workflow_calls
from thaiyyal.api.workflows.names import VersionPin
from thaiyyal.client import ApiError

called_workflows_max: Final = 100
_PARAMETER: Final = re.compile(r"[a-z][a-z0-9_-]{0,63}")


class TemplatePublisher:
    """One run of `templates publish`. On errors its methods exit the command and leave the folder unchanged."""

    def __init__(self, options: PublishOptions) -> None:
        self._options = options
        self._drafts: dict[str, TemplateDraft] = {}  # by workflow ID, the main one first
        # `use` gives the same answer to all parameters with the same name. So each value gets one name across all
        # drafts, and no other value gets that name.
        self._names: dict[tuple[str, str], str | None] = {}
        self._proposed: list[str] = []
        self._lines: list[str] = []

    def publish(self, source: str, *, is_file: bool) -> None:
        """Publish `source`, which is a file or the ID of a registered workflow."""
        options = self._options
        if is_file:
            tree = read_workflow_file(source).value
            id = str(tree.get("workflow_id") or Path(source).stem)
        else:
            id, tree = self._fetch_workflow(source, None)
        with _exit_on_error(options.folder):
            main = self._create_draft(id, tree, options.name or slug_of(id), self._schedule())
            self._decide_parameters()
            self._set_metadata(main)
            SampleCollector(options, self._drafts).add_to(main)
            files = {
                draft.name: self._finalize(draft, is_main=draft is main) for draft in self._drafts.values()
            }
            findings = self._run_checks(files)
            is_refused = any(not each.allowed for each in findings)
            self._show(findings)
            losses = [] if is_refused else list(self._overwrite_warnings(files))
            for line in losses:
                note(one_line(line))
            indexed = None
            if not (is_refused or options.dry_run):
                self._confirm(findings, has_losses=bool(losses))
                indexed = self._write(files)
        if options.as_json:
            print_json(self._json_report(findings, indexed))
        if indexed is not None:
            self._print_summary(indexed)
        elif options.dry_run and not is_refused:
            note("all checks passed; nothing was written")
        else:
            raise exits.Stop("\n".join(["nothing was written", *_hints(findings)]), exits.NOT_OK)

    def _fetch_workflow(self, name: str, pin: VersionPin) -> tuple[str, Tree]:
        found = call_node(self._options.addresses, lambda client: client.get_workflow(name, version=pin))
        return found.id, to_plain_json(found.payload)

    def _schedule(self) -> Tree | None:
        if (name := self._options.schedule) is None:
            return None
        definition: Tree = to_plain_json(
            call_node(self._options.addresses, lambda client: client.schedules.get(name)).definition
        )
        return definition

    def _create_draft(self, id: str, tree: Tree, name: str, schedule: Tree | None = None) -> TemplateDraft:
        """Create the draft of a workflow, and the drafts of all workflows that it calls."""
        folder = self._options.folder
        if code_of(tree):
            text = f"{id} is a Python function, which cannot be a template; share its file, for `thaiyyal-node deploy`"
            raise exits.Stop(one_line(text), exits.NOT_OK)
        if (
            not NAME.fullmatch(name)
            or name == PACKAGES
            or any(each.name == name for each in self._drafts.values())
        ):
            how = (
                f"use up to 64 lowercase letters, digits, `-` and `_`; it must be unique, and not {PACKAGES}"
            )
            raise exits.Stop(
                one_line(f"the template of {id} cannot be named {name!r} (--name): {how}"), exits.USAGE
            )
        if len(self._drafts) > called_workflows_max:
            raise exits.Stop(
                f"the workflow calls more than {called_workflows_max} workflows: publish some first",
                exits.NOT_OK,
            )
        before = read_template_files(folder, name) if os.path.lexists(folder / name) else {}
        draft = self._drafts[id] = TemplateDraft(name, tree, before, schedule)
        steps = {str(step.get("id")): step for step in steps_in(draft.workflow)}
        is_named = name == self._options.name and len(self._drafts) == 1
        if draft.old and not is_named and not _kinds_of(draft.old.workflow) & _kinds_of(draft.workflow):
            text = f"{folder / name} contains a workflow that shares no steps with {id}, and would be overwritten"
            how = f"choose another name with --name, or pass --name {name} to replace it"
            if len(self._drafts) > 1:
                how = f"rename that folder, or replace it first: templates publish {id} --name {name}"
            raise exits.Stop(one_line(f"{text}: {how}"), exits.NOT_OK)
        calls = find_sub_workflow_calls(draft.workflow)
        for call in calls:
            if not call.step:
                draft.workflow["policy"]["on_failure"] = self._include_called(call.workflow_id, call.pin)
                continue
            data = steps[call.step]["data"]
            data["workflow_id"] = self._include_called(call.workflow_id, call.pin)
            data.pop("version", None)  # version numbers and labels are specific to this cluster
        for step in steps.keys() - {call.step for call in calls}:
            if steps[step].get("type") == "sub_workflow" and "workflow_id" in (steps[step].get("data") or ()):
                draft.notes.append(f"{step} computes which workflow it calls: publish those yourself")
        if (python := workflow_requirements(draft.workflow).python) and not (draft.old and draft.old.python):
            draft.notes.append(
                f"save the source of {abbreviate_list(python)} as NAME.py in its folder, then rebuild the index"
            )
        return draft

    def _include_called(self, id: str, pin: VersionPin) -> str:
        """Make sure that a called workflow has a template, and return the template's name."""
        if id in self._drafts:
            return self._drafts[id].name
        name, why = slug_of(id), "no --node was given"
        if self._options.has_node:
            try:
                return self._create_draft(*self._fetch_workflow(id, pin), name).name
            except ApiError as refusal:
                if refusal.status != 404:
                    raise
                why = "it is not registered"
        if not (self._options.folder / name / "template.json").is_file():
            text = f"the called workflow {id} is not in the catalogue, and {why}: publish it first"
            raise exits.Stop(one_line(text), exits.NOT_OK)
        return name

    def _decide_parameters(self) -> None:
        drafts = self._drafts.values()
        self._names |= {_key(proposal): name for draft in drafts for proposal, name in draft.settled}
        for draft in drafts:
            for proposal in draft.proposals:
                key = _key(proposal)
                if key not in self._names or (
                    (previous_name := self._names[key])
                    and not draft.is_name_available(proposal, previous_name)
                ):
                    self._names[key] = self._choose_name(draft, proposal)
                if (name := self._names[key]) is None:
                    draft.decline(proposal)
                    continue
                draft.accept(proposal, name)
                self._lines.append(
                    f"{draft.name}: the parameter {name} replaces the {_describe_proposal(proposal)}"
                )
        if unknown := sorted({*self._options.rename, *self._options.decline} - {*self._proposed}):
            there = ", ".join(self._proposed) or "none; change existing parameters in template.json"
            raise exits.Stop(
                one_line(
                    f"no parameter {abbreviate_list(unknown)} is proposed; proposed parameters: {there}"
                ),
                exits.USAGE,
            )

    def _choose_name(self, draft: TemplateDraft, proposal: ParameterProposal) -> str | None:
        """Return the parameter name for a proposal, or None if the user declines it."""
        options, taken = self._options, {name for each in self._drafts.values() for name in each.parameters}
        base_name = (
            slug_of(proposal.suggested_name, between="_").replace("-", "_").lstrip("0123456789_")
            or proposal.kind
        )
        names = (base_name + f"_{number}" * (number > 1) for number in count(1))
        proposed = next(
            each
            for each in names
            if each not in (*taken, *self._proposed) and draft.is_name_available(proposal, each)
        )
        self._proposed.append(proposed)
        name = "-" if proposed in options.decline else options.rename.get(proposed, proposed)
        if options.asks and name == proposed:
            note(one_line(f"{draft.name} has the {_describe_proposal(proposal)}"))
            name = click.prompt("  Parameter name (- for none)", default=proposed, err=True).strip()
        while name != "-" and not (
            _PARAMETER.fullmatch(name) and name not in taken and draft.is_name_available(proposal, name)
        ):
            why = one_line(
                f"{name!r} is taken or invalid: use lowercase letters, digits, `-` and `_`, starting with a letter"
            )
            if not options.asks:
                raise exits.Stop(f"--rename: {why}", exits.USAGE)
            name = click.prompt(f"  {why}. Enter another name", err=True).strip()
        return None if name == "-" else name

    def _set_metadata(self, main: TemplateDraft) -> None:
        options = self._options
        given = {"title": options.title, "description": options.description, "licence": options.licence}
        main.metadata |= {key: each for key, each in given.items() if each is not None}
        if options.tags:
            main.metadata["tags"] = list(options.tags)
        if options.asks and not main.metadata.get("licence"):
            main.metadata["licence"] = click.prompt("License, such as MIT", err=True).strip()
        for draft in self._drafts.values():
            draft.metadata["licence"] = draft.metadata.get("licence") or main.metadata.get("licence", "")

    def _finalize(self, draft: TemplateDraft, *, is_main: bool) -> dict[str, bytes]:
        """Set the draft's allowlist and version, and return its files.

        The template of a called workflow gets a new version only if it has changed.
        """
        options, ids = self._options, {str(step.get("id")) for step in steps_in(draft.workflow)}
        files = draft.files() if options.allow else {}
        texts = [
            fragment.text or ""
            for path, content in files.items()
            for fragment in extract_fragments(path, content)
        ]
        new = [
            {"value": key, "why": why}
            for key, why in options.allow.items()
            if any(key in each for each in texts)
        ]
        new += [
            {"branch": key, "why": why}
            for key, why in options.untaken.items()
            if key.rpartition(":")[0] in ids
        ]
        if new and isinstance(allowed := draft.metadata.setdefault(ALLOWED, []), list):
            allowed += [each for each in new if each not in allowed]
        if is_main and options.version:
            draft.metadata["version"] = options.version
        elif draft.old is not None and (is_main or draft.files() != draft.existing_files):
            draft.metadata["version"] = next_version(draft.old.about.version)
        return draft.files()

    def _run_checks(self, files: Mapping[str, dict[str, bytes]]) -> list[TemplateFinding]:
        options, findings, sizes = self._options, [], CatalogueSizeCounter()
        vault = NodeVaultScanner(options.addresses) if options.vault else None
        for name, own in files.items():
            for path, content in own.items():
                sizes.count(f"{name}/{path}", len(content))
            findings += check_template(
                name, own | hidden_files(options.folder / name), run_sample_quietly, vault
            )
        if vault is None:
            note(
                "the template was not searched for stored secrets"
                + ("" if options.has_node else "; add --vault to do that on a node")
            )
        else:
            vault.report_skipped()
        return findings

    def _show(self, findings: Sequence[TemplateFinding]) -> None:
        if not _has_secret(findings):
            for line in self._lines:
                note(one_line(line))
            for draft in self._drafts.values():
                for line in draft.notes:
                    note(one_line(f"{draft.name}: {line}"))
                for line in () if self._options.as_json else value_lines(draft):
                    click.echo(line)
        if not self._options.as_json:
            print_findings(self._options.folder, findings)

    def _overwrite_warnings(self, files: Mapping[str, dict[str, bytes]]) -> Iterator[str]:
        """Yield warnings about overwritten files and a lost signature, to show before the confirmation prompt."""
        folder = self._options.folder
        for draft in self._drafts.values():
            for path, content in sorted(draft.existing_files.items()):
                if path != "template.json" and files[draft.name][path] != content:
                    yield f"this replaces {folder / draft.name / path}, including any manual edits"
        if self._options.private_key is None and (folder / SIGNATURE).exists():
            yield (
                "warning: without --sign, the catalogue loses its signature, "
                "and nodes that have its key will reject it"
            )

    def _confirm(self, findings: Sequence[TemplateFinding], *, has_losses: bool) -> None:
        """A script needs `--yes` only if the template has values from real executions, or if something is lost."""
        options = self._options
        if not (options.asks or options.executions or has_losses):
            return
        if options.as_json and not options.yes:  # The report shows what there is to confirm.
            print_json(self._json_report(findings, None))
        origin = "These values come from real executions. " * bool(options.executions)
        confirm(one_line(f"{origin}Write this into {options.folder}, for others to read?"), options.yes)

    def _write(self, files: Mapping[str, dict[str, bytes]]) -> CatalogueIndexResult:
        folder = self._options.folder
        with _rollback_on_failure() as write:
            for draft in self._drafts.values():
                for path, content in files[draft.name].items():
                    if content != draft.existing_files.get(path):
                        write(folder / draft.name / path, content)
            return write_catalogue_index(folder, private_key=self._options.private_key)

    def _json_report(
        self, findings: Sequence[TemplateFinding], indexed: CatalogueIndexResult | None
    ) -> dict[str, Any]:
        templates = [
            {"name": draft.name, "version": draft.metadata.get("version", "1.0.0")}
            | ({} if _has_secret(findings) else {"parameters": draft.parameters, "samples": draft.samples})
            for draft in self._drafts.values()
        ]
        listed = [
            msgspec.structs.asdict(each) | {"file": str(self._options.folder / each.file)}
            for each in findings
        ]
        number = indexed.catalogue.number if indexed else None
        return {"written": indexed is not None, "number": number, "templates": templates, "findings": listed}

    def _print_summary(self, indexed: CatalogueIndexResult) -> None:
        folder, is_signed = self._options.folder, self._options.private_key is not None
        for draft in self._drafts.values():
            readme = "" if "README.md" in draft.existing_files else "; fill in its README.md"
            note(
                one_line(f"{folder / draft.name} is version {draft.metadata.get('version', '1.0.0')}{readme}")
            )
        note(one_line(f"{folder} is indexed{' and signed' * is_signed}: number {indexed.catalogue.number}"))
        again = f"thaiyyal-node templates catalogues index {shlex.quote(str(folder))} --sign KEY"
        note(one_line(f"{'after a manual edit' if is_signed else 'to serve it, sign it'}: {again}"))
        for reason in indexed.left_out.values():
            note(f"nodes will reject: {one_line(reason)}")


def _kinds_of(workflow: Tree) -> set[tuple[str, str]]:
    return {(str(step.get("id")), str(step.get("type"))) for step in steps_in(workflow)}


def _key(proposal: ParameterProposal) -> tuple[str, str]:
    return proposal.kind, repr(proposal.value)


def _describe_proposal(proposal: ParameterProposal) -> str:
    what = "address" if proposal.is_address else proposal.kind
    return f"{what} {proposal.display_value} at {abbreviate_list(proposal.at)}"


def _has_secret(findings: Sequence[TemplateFinding]) -> bool:
    """Return whether a secret was found. If so, no values are shown, because they may be derived from it."""
    return any(each.kind == "secret" and not each.allowed for each in findings)


def _hints(findings: Sequence[TemplateFinding]) -> Iterator[str]:
    blocking = [each for each in findings if not each.allowed]
    kinds, of_values = {each.kind for each in blocking}, ("secret", "address", "mail")
    if any(each.kind in of_values and "/samples/" in each.file for each in blocking):
        yield "  to replace a value in a new sample: --set PLACE=VALUE, or --replace OLD NEW"
    if kinds.intersection(of_values):
        yield "  to allow a false positive: --allow VALUE WHY, which is saved in template.json"
    if any(each.kind == "sample" and "/samples/" in each.file for each in blocking):
        yield "  to fix an outdated sample: replace it with --execution NAME=ID, or edit its file"
    if "branch" in kinds:
        yield "  to cover a branch: add an --execution or --sample that takes it, or --allow-untested STEP:PORT WHY"
    if "licence" in kinds:
        yield "  to set a license: --license NAME"


@contextmanager
def _exit_on_error(folder: Path) -> Iterator[None]:
    try:
        yield
    except (CatalogueRefused, TemplateInvalid) as error:
        raise exits.Stop(one_line(f"{folder}: {error}"), exits.NOT_OK) from None
    except OSError as error:
        raise exits.Stop(one_line(f"{error.filename or folder}: {error.strerror}"), exits.NOT_OK) from None


@contextmanager
def _rollback_on_failure() -> Iterator[Callable[[Path, bytes], None]]:
    """Yield a function that writes a file and creates its folders. All writes are undone if the block raises."""
    before: dict[Path, bytes | None] = {}
    made: list[Path] = []

    def write(path: Path, content: bytes) -> None:
        for folder in reversed(path.parents):
            if not folder.exists():
                folder.mkdir()
                made.append(folder)
        before[path] = path.read_bytes() if path.exists() else None
        path.write_bytes(content)

    try:
        yield write
    except BaseException:
        for path, content in before.items():
            if content is None:
                path.unlink(missing_ok=True)
            else:
                path.write_bytes(content)
        for folder in reversed(made):
            with suppress(OSError):
                folder.rmdir()
        raise
