"""One run of `templates publish`: drafts of a workflow and those that it calls, which are checked, shown and
written."""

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

from cli import exits
from cli.catalogue_folders import Sealed, seal
from cli.files import read_workflow_file
from cli.output import note, one_line, print_json, some
from cli.questions import ask
from cli.templates.checking import Vault, hidden_files, print_findings, tried
from cli.templates.new_samples import NewSamples, plain, value_lines
from cli.templates.publish_wishes import Wishes
from node.features.templates.folder import files_of
from thaiyyal.client import ApiError
from thaiyyal.names import Pin
from workflow.templates.index import PACKAGES, SIGNATURE, CatalogueRefused, Sizes
from workflow.templates.needs import needs_of, steps_in
from workflow.templates.publishing.checking import ALLOWED, Finding, findings_of
from workflow.templates.publishing.draft import Draft, next_version, slug_of
from workflow.templates.publishing.pieces import pieces_of
from workflow.templates.publishing.proposals import Proposal
from workflow.templates.template import NAME, TemplateInvalid, Tree
from workflow.versions.calls import calls_in

called_max: Final = 100
_PARAMETER: Final = re.compile(r"[a-z][a-z0-9_-]{0,63}")


class Publication:
    """Its methods end the command where it cannot go on; the folder is then as it was."""

    def __init__(self, wishes: Wishes) -> None:
        self._wishes = wishes
        self._drafts: dict[str, Draft] = {}  # by the ids of their workflows, the named one first
        # `use` gives parameters of one name the same answer, so a value has one name in all drafts, and no other has.
        self._names: dict[tuple[str, str], str | None] = {}
        self._proposed: list[str] = []
        self._lines: list[str] = []

    def publish(self, source: str, *, is_file: bool) -> None:
        """`source`: a file, or a registered workflow."""
        wishes = self._wishes
        if is_file:
            tree = read_workflow_file(source).value
            id = str(tree.get("workflow_id") or Path(source).stem)
        else:
            id, tree = self._registered(source, None)
        with _stopping(wishes.folder):
            main = self._draft(id, tree, wishes.name or slug_of(id), self._schedule())
            self._decide()
            self._describe(main)
            NewSamples(wishes, self._drafts).add_to(main)
            files = {
                draft.name: self._finished(draft, is_main=draft is main) for draft in self._drafts.values()
            }
            findings = self._checked(files)
            is_refused = any(not each.allowed for each in findings)
            self._show(findings)
            for line in () if is_refused else self._losses(files):
                note(one_line(line))
            sealed = self._write(files) if not (is_refused or wishes.dry_run) and self._is_agreed() else None
        if wishes.as_json:
            print_json(self._document(findings, sealed))
        if sealed is not None:
            self._tell(sealed)
        elif wishes.dry_run and not is_refused:
            note("it passes; nothing was written")
        else:
            raise exits.Stop("\n".join(["nothing was written", *_hints(findings)]), exits.NOT_OK)

    def _registered(self, name: str, pin: Pin) -> tuple[str, Tree]:
        found = ask(self._wishes.addresses, lambda client: client.get_workflow(name, version=pin))
        return found.id, plain(found.payload)

    def _schedule(self) -> Tree | None:
        if (name := self._wishes.schedule) is None:
            return None
        definition: Tree = plain(
            ask(self._wishes.addresses, lambda client: client.schedules.get(name)).definition
        )
        return definition

    def _draft(self, id: str, tree: Tree, name: str, schedule: Tree | None = None) -> Draft:
        """And those of what it calls."""
        folder = self._wishes.folder
        if (
            not NAME.fullmatch(name)
            or name == PACKAGES
            or any(each.name == name for each in self._drafts.values())
        ):
            how = f"a name has up to 64 small letters, digits, `-` and `_`, is not {PACKAGES}, and is no other's"
            raise exits.Stop(
                one_line(f"the template of {id} cannot be named {name!r} (--name): {how}"), exits.USAGE
            )
        if len(self._drafts) > called_max:
            raise exits.Stop(f"it calls more than {called_max} workflows: publish some first", exits.NOT_OK)
        before = files_of(folder, name) if os.path.lexists(folder / name) else {}
        draft = self._drafts[id] = Draft(name, tree, before, schedule)
        steps = {str(step.get("id")): step for step in steps_in(draft.workflow)}
        is_named = name == self._wishes.name and len(self._drafts) == 1
        if draft.old and not is_named and not _kinds_of(draft.old.workflow) & _kinds_of(draft.workflow):
            text = f"{folder / name} has another workflow than {id}, with none of its steps, and that would be lost"
            how = f"--name gives another name, and --name {name} replaces it"
            if len(self._drafts) > 1:
                how = f"rename that folder, or replace it first: templates publish {id} --name {name}"
            raise exits.Stop(one_line(f"{text}: {how}"), exits.NOT_OK)
        calls = calls_in(draft.workflow)
        for call in calls:
            data = steps[call.step]["data"]
            data["workflow_id"] = self._called(call.workflow_id, call.pin)
            data.pop("version", None)  # numbers and labels are this cluster's
        for step in steps.keys() - {call.step for call in calls}:
            if steps[step].get("type") == "sub_workflow" and "workflow_id" in (steps[step].get("data") or ()):
                draft.notes.append(f"{step} computes which workflow it calls: publish those yourself")
        if (python := needs_of(draft.workflow).python) and not (draft.old and draft.old.python):
            draft.notes.append(
                f"put the source of {some(python)} into its folder, as NAME.py, and seal again"
            )
        return draft

    def _called(self, id: str, pin: Pin) -> str:
        """The name of its template."""
        if id in self._drafts:
            return self._drafts[id].name
        name, why = slug_of(id), "no node is asked (--node)"
        if self._wishes.has_node:
            try:
                return self._draft(*self._registered(id, pin), name).name
            except ApiError as refusal:
                if refusal.status != 404:
                    raise
                why = "it is not registered"
        if not (self._wishes.folder / name / "template.json").is_file():
            text = f"the workflow {id} is called, which the catalogue lacks, and {why}: publish it first"
            raise exits.Stop(one_line(text), exits.NOT_OK)
        return name

    def _decide(self) -> None:
        drafts = self._drafts.values()
        self._names |= {_key(proposal): name for draft in drafts for proposal, name in draft.settled}
        for draft in drafts:
            for proposal in draft.proposals:
                key = _key(proposal)
                if key not in self._names or ((had := self._names[key]) and not draft.is_free(proposal, had)):
                    self._names[key] = self._chosen(draft, proposal)
                if (name := self._names[key]) is None:
                    draft.decline(proposal)
                    continue
                draft.accept(proposal, name)
                self._lines.append(f"{draft.name}: the parameter {name} stands for the {_about(proposal)}")
        if unknown := sorted({*self._wishes.rename, *self._wishes.decline} - {*self._proposed}):
            there = ", ".join(self._proposed) or "none; those of before are changed in template.json"
            raise exits.Stop(
                one_line(f"no parameter {some(unknown)} is proposed; there are {there}"), exits.USAGE
            )

    def _chosen(self, draft: Draft, proposal: Proposal) -> str | None:
        """None: it is declined."""
        wishes, taken = self._wishes, {name for each in self._drafts.values() for name in each.parameters}
        wish = slug_of(proposal.wish, between="_").replace("-", "_").lstrip("0123456789_") or proposal.kind
        names = (wish + f"_{number}" * (number > 1) for number in count(1))
        proposed = next(
            each for each in names if each not in (*taken, *self._proposed) and draft.is_free(proposal, each)
        )
        self._proposed.append(proposed)
        name = "-" if proposed in wishes.decline else wishes.rename.get(proposed, proposed)
        if wishes.asks and name == proposed:
            note(one_line(f"{draft.name} has the {_about(proposal)}"))
            name = click.prompt("  Its parameter (- for none)", default=proposed, err=True).strip()
        while name != "-" and not (
            _PARAMETER.fullmatch(name) and name not in taken and draft.is_free(proposal, name)
        ):
            why = one_line(
                f"{name!r} is taken, or no name: one has a small letter, then these, digits, `-` and `_`"
            )
            if not wishes.asks:
                raise exits.Stop(f"--rename: {why}", exits.USAGE)
            name = click.prompt(f"  {why}. Another", err=True).strip()
        return None if name == "-" else name

    def _describe(self, main: Draft) -> None:
        wishes = self._wishes
        given = {"title": wishes.title, "description": wishes.description, "licence": wishes.licence}
        main.about |= {key: each for key, each in given.items() if each is not None}
        if wishes.tags:
            main.about["tags"] = list(wishes.tags)
        if wishes.asks and not main.about.get("licence"):
            main.about["licence"] = click.prompt("Its licence, such as MIT", err=True).strip()
        for draft in self._drafts.values():
            draft.about["licence"] = draft.about.get("licence") or main.about.get("licence", "")

    def _finished(self, draft: Draft, *, is_main: bool) -> dict[str, bytes]:
        """One that is only called keeps its version unless it changes."""
        wishes, ids = self._wishes, {str(step.get("id")) for step in steps_in(draft.workflow)}
        files = draft.files() if wishes.allow else {}
        texts = [piece.text or "" for path, content in files.items() for piece in pieces_of(path, content)]
        new = [
            {"value": key, "why": why}
            for key, why in wishes.allow.items()
            if any(key in each for each in texts)
        ]
        new += [
            {"branch": key, "why": why}
            for key, why in wishes.untaken.items()
            if key.rpartition(":")[0] in ids
        ]
        if new and isinstance(allowed := draft.about.setdefault(ALLOWED, []), list):
            allowed += [each for each in new if each not in allowed]
        if is_main and wishes.version:
            draft.about["version"] = wishes.version
        elif draft.old is not None and (is_main or draft.files() != draft.before):
            draft.about["version"] = next_version(draft.old.about.version)
        return draft.files()

    def _checked(self, files: Mapping[str, dict[str, bytes]]) -> list[Finding]:
        wishes, findings, sizes = self._wishes, [], Sizes()
        vault = Vault(wishes.addresses) if wishes.vault else None
        for name, own in files.items():
            for path, content in own.items():
                sizes.count(f"{name}/{path}", len(content))
            findings += findings_of(name, own | hidden_files(wishes.folder / name), tried, vault)
        if vault is None:
            note(
                "no vault was asked for its secrets"
                + ("" if wishes.has_node else "; --vault asks that of a node")
            )
        else:
            vault.tell()
        return findings

    def _show(self, findings: Sequence[Finding]) -> None:
        if not _has_secret(findings):
            for line in self._lines:
                note(one_line(line))
            for draft in self._drafts.values():
                for line in draft.notes:
                    note(one_line(f"{draft.name}: {line}"))
                for line in () if self._wishes.as_json else value_lines(draft):
                    click.echo(line)
        if not self._wishes.as_json:
            print_findings(self._wishes.folder, findings)

    def _losses(self, files: Mapping[str, dict[str, bytes]]) -> Iterator[str]:
        """Told before the question."""
        folder = self._wishes.folder
        for draft in self._drafts.values():
            for path, content in sorted(draft.before.items()):
                if path != "template.json" and files[draft.name][path] != content:
                    yield f"this replaces {folder / draft.name / path}, with whatever was changed there by hand"
        if self._wishes.private_key is None and (folder / SIGNATURE).exists():
            yield "warning: without --sign the catalogue loses its signature, and nodes that have its key refuse it"

    def _is_agreed(self) -> bool:
        wishes = self._wishes
        if wishes.asks:
            return click.confirm(one_line(f"Write this into {wishes.folder}, for others to read?"), err=True)
        if wishes.executions and not wishes.yes:
            note("these values come from real executions: read them, and give --yes if others may")
            return False
        return True

    def _write(self, files: Mapping[str, dict[str, bytes]]) -> Sealed:
        folder = self._wishes.folder
        with _undone_on_failure() as write:
            for draft in self._drafts.values():
                for path, content in files[draft.name].items():
                    if content != draft.before.get(path):
                        write(folder / draft.name / path, content)
            return seal(folder, private_key=self._wishes.private_key)

    def _document(self, findings: Sequence[Finding], sealed: Sealed | None) -> dict[str, Any]:
        templates = [
            {"name": draft.name, "version": draft.about.get("version", "1.0.0")}
            | ({} if _has_secret(findings) else {"parameters": draft.parameters, "samples": draft.samples})
            for draft in self._drafts.values()
        ]
        listed = [
            msgspec.structs.asdict(each) | {"file": str(self._wishes.folder / each.file)} for each in findings
        ]
        number = sealed.catalogue.number if sealed else None
        return {"written": sealed is not None, "number": number, "templates": templates, "findings": listed}

    def _tell(self, sealed: Sealed) -> None:
        folder, is_signed = self._wishes.folder, self._wishes.private_key is not None
        for draft in self._drafts.values():
            readme = "" if "README.md" in draft.before else "; fill in its README.md"
            note(one_line(f"{folder / draft.name} is version {draft.about.get('version', '1.0.0')}{readme}"))
        note(one_line(f"{folder} is sealed{' and signed' * is_signed}: number {sealed.catalogue.number}"))
        again = f"thaiyyal-node catalogues seal {shlex.quote(str(folder))} --sign KEY"
        note(one_line(f"{'after a change by hand' if is_signed else 'to serve it, sign it'}: {again}"))
        for reason in sealed.left_out.values():
            note(f"nodes will leave out: {one_line(reason)}")


def _kinds_of(workflow: Tree) -> set[tuple[str, str]]:
    return {(str(step.get("id")), str(step.get("type"))) for step in steps_in(workflow)}


def _key(proposal: Proposal) -> tuple[str, str]:
    return proposal.kind, repr(proposal.value)


def _about(proposal: Proposal) -> str:
    what = "address" if proposal.is_address else proposal.kind
    return f"{what} {proposal.shown} at {some(proposal.at)}"


def _has_secret(findings: Sequence[Finding]) -> bool:
    """Then no value is shown: others may be computed from it."""
    return any(each.kind == "secret" and not each.allowed for each in findings)


def _hints(findings: Sequence[Finding]) -> Iterator[str]:
    refusals = [each for each in findings if not each.allowed]
    kinds, of_values = {each.kind for each in refusals}, ("secret", "address", "mail")
    if any(each.kind in of_values and "/samples/" in each.file for each in refusals):
        yield "  another value in a new sample: --set PLACE=VALUE, or --replace OLD NEW"
    if kinds.intersection(of_values):
        yield "  a false alarm: --allow VALUE WHY, which template.json then says"
    if any(each.kind == "sample" and "/samples/" in each.file for each in refusals):
        yield "  a sample of before that is out of date: --execution NAME=ID replaces it, or change its file"
    if "branch" in kinds:
        yield "  a branch: one more --execution or --sample that takes it, or --untaken STEP:PORT WHY"
    if "licence" in kinds:
        yield "  a licence: --licence NAME"


@contextmanager
def _stopping(folder: Path) -> Iterator[None]:
    try:
        yield
    except (CatalogueRefused, TemplateInvalid) as error:
        raise exits.Stop(one_line(f"{folder}: {error}"), exits.NOT_OK) from None
    except OSError as error:
        raise exits.Stop(one_line(f"{error.filename or folder}: {error.strerror}"), exits.NOT_OK) from None


@contextmanager
def _undone_on_failure() -> Iterator[Callable[[Path, bytes], None]]:
    """Gives a function that writes a file, with its folders."""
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
