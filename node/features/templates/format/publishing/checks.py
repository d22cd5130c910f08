"""Finds the problems that block publishing a template. Findings never quote a secret or an address.

To suppress a false positive, add it to `allowed` in template.json, where every reader of the template can see it:

    "allowed": [{"value": "10.0.0.1", "why": "…"}, {"branch": "send:error", "why": "…"},
                {"file": "a.zip", "why": "…"}]
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.features.editor.test_runs.planning.sample_definition import load_with_placeholders
from node.features.editor.test_runs.planning.verdicts import SampleVerdict, uncovered_branches
from node.features.templates.format.cards import build_card, check_readme
from node.features.templates.format.parameters import Path, check_schemas, parameters_of, target_path
from node.features.templates.format.publishing.addresses import (
    decoded_variants,
    internal_addresses,
    mail_addresses,
)
from node.features.templates.format.publishing.fragments import TextFragment, extract_fragments, leaves
from node.features.templates.format.publishing.secrets import count_keywords, keywords_max, secrets_in
from node.features.templates.format.requirements import steps_in, workflow_requirements
from node.features.templates.format.template import Template, TemplateInvalid, Tree, read_template
from node.language.definition import LoadError
from node.language.loading.json_positions import parse_path
from node.language.loading.source import SourceInvalid, decode_text, read_source

METADATA_FILE: Final = "template.json"
WORKFLOW_FILE: Final = "workflow.json"
ALLOWED: Final = "allowed"
_DIFFERENCES_MAX: Final = 5  # reported per sample
_ADVICE: Final = {
    "secret": "store it in a connection or a secret, and rotate it if others have seen it",
    "address": "make it a parameter, or use an example.com address",
    "mail": "use an example.com address",
}

SampleRunner = Callable[[Tree, Tree], SampleVerdict]
"""Runs a workflow on a sample. Raises `LoadError`."""
VaultScanner = Callable[[Sequence[str]], Mapping[str, Sequence[tuple[str, str]]]]
"""Maps each given text that contains a vault value to its (matching substring, description) pairs."""


class TemplateFinding(Struct, frozen=True, omit_defaults=True):
    """A problem that was found in a template.

    `file` is relative to the catalogue. `place` is written like a parameter target, or as a path of keys. If the
    finding is allowlisted, `allowed` holds the reason.
    """

    kind: str
    file: str
    line: int
    place: str
    message: str
    allowed: str = ""


class AllowlistEntry(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """An entry of `allowed` in template.json.

    It has exactly one of: a `value` that may appear in the template, a `branch` (`STEP:PORT`) that no sample has to
    cover, or a `file` that need not be readable.
    """

    value: str = ""
    branch: str = ""
    file: str = ""
    why: str = ""


class _RawFinding(NamedTuple):
    kind: str
    file: str
    path: Path
    message: str
    quotes: str = ""  # extra detail, which may contain values from the template
    line: int = 0
    allowed: str = ""


def check_template(
    name: str, files: Mapping[str, bytes], run: SampleRunner, known: VaultScanner | None = None
) -> list[TemplateFinding]:
    """Return the findings for one template, whose `files` are keyed by their paths in its folder.

    This evaluates the template's schemas and runs its samples.
    """
    return _TemplateChecker(name, files, run, known).findings()


class _TemplateChecker:
    def __init__(
        self, name: str, files: Mapping[str, bytes], run: SampleRunner, scan_vault: VaultScanner | None
    ) -> None:
        self._name, self._files, self._run, self._scan_vault = name, files, run, scan_vault
        self._fragments = [
            fragment for path in sorted(files) for fragment in extract_fragments(path, files[path])
        ]
        self._allowances: list[AllowlistEntry] = []
        self._hidden: set[str] = set()  # texts with a finding, which must be redacted

    def findings(self) -> list[TemplateFinding]:
        found = [*self._check_allowlist(), *self._check_texts()]
        # A message could leak part of a sensitive value, or something computed from it.
        may_quote = not any(each.kind in _ADVICE and not each.allowed for each in found)
        try:
            template = read_template(self._name, self._files)
        except TemplateInvalid as error:
            found.append(self._invalid(error))
        else:
            found += [
                *self._check_metadata(template),
                *self._check_parameters(template),
                *self._check_samples(template),
            ]
        return list(dict.fromkeys(self._to_finding(each, may_quote=may_quote) for each in found))

    def _check_allowlist(self) -> Iterator[_RawFinding]:
        written = self._tree(METADATA_FILE).get(ALLOWED, [])
        form = "must be a list of objects, each with `why` and one of `value`, `branch` and `file`"
        for at, each in enumerate(written if isinstance(written, list) else [None]):
            try:
                allowance = msgspec.convert(each, AllowlistEntry)
            except msgspec.ValidationError:
                allowance = AllowlistEntry()
            if (
                not allowance.why.strip()
                or sum(map(bool, (allowance.value, allowance.branch, allowance.file))) != 1
            ):
                yield _RawFinding("allowance", METADATA_FILE, (ALLOWED, at), f"`{ALLOWED}` {form}")
                continue
            self._allowances.append(allowance)
            texts = (
                text
                for fragment in self._fragments
                if not _is_allowlist_value(fragment)
                for text in decoded_variants(fragment.text or "")
            )
            if allowance.value and not any(allowance.value in text for text in texts):
                yield _RawFinding(
                    "allowance",
                    METADATA_FILE,
                    (ALLOWED, at),
                    "this value does not appear anywhere else: remove it",
                )

    def _check_texts(self) -> Iterator[_RawFinding]:
        texts = list(dict.fromkeys(fragment.text for fragment in self._fragments if fragment.text))
        known = self._scan_vault(texts) if self._scan_vault else {}
        keywords = 0
        for at, fragment in enumerate(self._fragments):
            if (keywords := keywords + count_keywords(fragment)) > keywords_max:
                text = (
                    f"more than {keywords_max:,} matches such as `password=` (limit: keywords_max), so the "
                    "search stopped here"
                )
                self._hidden.update(each.text or "" for each in self._fragments[at:] if each.path)
                yield _RawFinding("secret", fragment.file, (), f"{text}: remove them", line=fragment.line)
                return
            if fragment.text is None:
                why = next((each.why for each in self._allowances if each.file == fragment.file), "")
                text = "an archive that is encrypted, damaged or too large to scan: unpack it, or remove it"
                yield _RawFinding(
                    "unreadable", fragment.file, fragment.path, text, line=fragment.line, allowed=why
                )
                continue
            reported = set()
            for kind, value, what in _sensitive_values(fragment, known.get(fragment.text, ())):
                why = self._allowed_reason(value, fragment.text)
                if not why:
                    self._hidden.add(fragment.text)
                if (kind, why) not in reported and not (why and _is_allowlist_value(fragment)):
                    reported.add((kind, why))
                    text = what if why else f"{what}: {_ADVICE[kind]}"
                    yield _RawFinding(
                        kind, fragment.file, fragment.path, text, line=fragment.line, allowed=why
                    )

    def _allowed_reason(self, value: str, text: str) -> str:
        fitting = (each for each in self._allowances if each.value and value in each.value)
        return next(
            (each.why for each in fitting if any(each.value in one for one in decoded_variants(text))), ""
        )

    def _check_metadata(self, template: Template) -> Iterator[_RawFinding]:
        if not template.about.licence.strip():
            text = 'it has no license, so nobody may use it: add one, such as "licence": "MIT"'
            yield _RawFinding("licence", METADATA_FILE, ("licence",), text)
        try:
            check_readme(self._name, template.readme)
        except TemplateInvalid as error:
            text = "HTML: use Markdown, or put the HTML in backticks"
            yield _RawFinding("readme", "README.md", (), text, line=_line_in(str(error)))
        try:
            build_card(dataclasses.replace(_with_parameters(template, {}), readme=""))
        except TemplateInvalid as error:
            yield self._invalid(error)

    def _check_parameters(self, template: Template) -> Iterator[_RawFinding]:
        declared, valid = template.about.parameters, {}
        document = {"workflow": template.workflow, "schedule": template.about.schedule}
        for name, written in declared.items():
            try:
                check_schemas(_with_parameters(template, {name: written}))
            except TemplateInvalid as error:
                why = str(error).split(": ", 2)[-1]
                yield _RawFinding(
                    "parameter", METADATA_FILE, ("parameters", name), "the parameter cannot be used", why
                )
                continue
            valid[name] = written
            for at in parameters_of(_with_parameters(template, {name: written}))[0].at:
                if not _is_read(template, target_path(at, document)):
                    text = "the parameter is unused: no step reads the value at any of its locations"
                    yield _RawFinding("parameter", METADATA_FILE, ("parameters", name), text, at)
        try:
            parameters_of(_with_parameters(template, valid))
        except TemplateInvalid as error:
            why = str(error).partition(": ")[2]
            yield _RawFinding(
                "parameter",
                METADATA_FILE,
                ("parameters",),
                "the parameters are inconsistent with each other",
                why,
            )

    def _check_samples(self, template: Template) -> Iterator[_RawFinding]:
        try:
            load_with_placeholders(template.workflow)
        except LoadError as error:
            yield from _load_error_findings(error, "workflow", WORKFLOW_FILE, "the workflow does not load")
            return
        if not template.samples:
            text = "it has no sample: write samples/NAME.json, or publish it with --execution"
            yield _RawFinding("sample", "samples", (), text)
            return
        outcomes = []
        for name, sample in template.samples.items():
            file = f"samples/{name}.json"
            try:
                outcomes.append(self._run(template.workflow, sample))
            except LoadError as error:
                yield from _load_error_findings(
                    error, "sample", file, "the sample does not match the workflow"
                )
                continue
            for each in outcomes[-1].differences[:_DIFFERENCES_MAX]:
                yield _RawFinding(
                    "sample", file, tuple(parse_path(each.place)), "the sample fails", each.message
                )
        for path in self._files.keys() - {f"samples/{name}.json" for name in template.samples}:
            if path.startswith("samples/") and path.endswith(".json") and "/." not in path:
                yield _RawFinding(
                    "sample",
                    path,
                    (),
                    "this sample is never run: its name must consist of lowercase letters, digits, `-` and "
                    "`_`",
                )
        if len(outcomes) == len(template.samples):
            yield from self._check_branches(template.workflow, outcomes)

    def _check_branches(self, workflow: Tree, outcomes: list[SampleVerdict]) -> Iterator[_RawFinding]:
        edges = [
            (edge.source, edge.handle) for edge in load_with_placeholders(workflow).plan.definition.edges
        ]
        for branch in uncovered_branches(workflow, outcomes):
            name = f"{branch.step}:{branch.port}"
            why = next((each.why for each in self._allowances if each.branch == name), "")
            text = f"no sample takes the branch {':'.join(map(self._redact, branch))}" + (
                "" if why else ": add one that does"
            )
            yield _RawFinding("branch", WORKFLOW_FILE, ("edges", edges.index(branch)), text, allowed=why)

    def _invalid(self, error: TemplateInvalid) -> _RawFinding:
        found = re.match(rf"{re.escape(self._name)}/([^\s:]+):? (.*)", str(error), re.DOTALL)
        file, why = found.groups() if found else ("", str(error))
        return _RawFinding("invalid", file, (), "it is not a valid template", why, _line_in(why))

    def _to_finding(self, found: _RawFinding, *, may_quote: bool) -> TemplateFinding:
        message = found.message
        if found.quotes:
            message += (
                f": {found.quotes}"
                if may_quote
                else "; details are shown once no secrets or addresses remain"
            )
        paths = ((found.file, found.path[:length]) for length in range(len(found.path), 0, -1))
        line = found.line or next((self._lines[each] for each in paths if each in self._lines), 1)
        file = f"{self._name}/{self._redact(found.file)}".rstrip("/")
        return TemplateFinding(
            found.kind, file, line, self._place(found.file, found.path), message, found.allowed
        )

    def _place(self, file: str, path: Path) -> str:
        if file == WORKFLOW_FILE and len(path) > 2 and path[0] == "nodes":
            with suppress(LookupError, TypeError):
                path = (
                    self._tree(WORKFLOW_FILE)["nodes"][path[1]]["id"],
                    *path[3 if path[2] == "data" else 2 :],
                )
        return ".".join(self._redact(str(each))[:100] for each in path)

    def _redact(self, text: str) -> str:
        return "***" if text in self._hidden else text

    @cached_property
    def _lines(self) -> dict[tuple[str, Path], int]:
        return {
            (fragment.file, fragment.path[:length]): fragment.line
            for fragment in reversed(self._fragments)
            for length in range(1, len(fragment.path) + 1)
        }

    @cached_property
    def _trees(self) -> dict[str, Any]:
        trees = {}
        for file in self._files.keys() & {METADATA_FILE, WORKFLOW_FILE}:
            with suppress(SourceInvalid):
                trees[file] = read_source(decode_text(self._files[file]), "json").value
        return trees

    def _tree(self, file: str) -> Tree:
        tree = self._trees.get(file)
        return tree if isinstance(tree, dict) else {}


def _sensitive_values(
    fragment: TextFragment, known: Sequence[tuple[str, str]]
) -> Iterator[tuple[str, str, str]]:
    """Yield (kind, value, description) for each secret or address in the fragment."""
    yield from (("secret", value, f"the value of {what}") for value, what in known)
    yield from (("secret", value, f"looks like a secret ({what})") for value, what in secrets_in(fragment))
    for text in decoded_variants(fragment.text or ""):
        yield from (("address", host, what) for host, what in internal_addresses(text, fragment.name))
        yield from (("mail", each, "a personal email address") for each in mail_addresses(text))


def _is_allowlist_value(fragment: TextFragment) -> bool:
    return (
        fragment.file == METADATA_FILE and fragment.path[:1] == (ALLOWED,) and fragment.path[2:] == ("value",)
    )


def _with_parameters(template: Template, parameters: dict[str, Tree]) -> Template:
    return dataclasses.replace(template, about=replace(template.about, parameters=parameters))


def _line_in(text: str) -> int:
    found = re.search(r"\bline (\d+)", text)
    return int(found[1]) if found else 0


def _load_error_findings(error: LoadError, kind: str, file: str, message: str) -> Iterator[_RawFinding]:
    for path, why in [(each.path, each.message) for each in error.problems] or [("", error.text)]:
        yield _RawFinding(kind, file, tuple(parse_path(path)), message, why)


def _is_read(template: Template, path: Path) -> bool:
    """Return whether any step may read the value at `path`.

    Returns True when unsure: a Python step can read any input, and so can `inputs[name]`.
    """
    workflow = template.workflow
    if path[:2] == ("workflow", "nodes") and path[3] == "data":
        return path[4] != "label" and not str(path[4]).startswith("_")
    if path[:2] != ("workflow", "inputs") or workflow_requirements(workflow).python:
        return True
    steps = [
        {key: each for key, each in step["data"].items() if key != "label" and not key.startswith("_")}
        for step in steps_in(workflow)
        if isinstance(step.get("data"), dict)
    ]
    name = re.escape(str(path[2]))
    reads = (
        rf"\b(?:inputs|context)(?:\??\.{name}\b|(?!\w|\??\.))"
        if str(workflow.get("language")) == "2"
        else name
    )
    readers = [
        steps,
        workflow.get("policy"),
        workflow.get("subject"),
        [each.get("policy") for each in steps_in(workflow)],
    ]
    return any(re.search(reads, text) for _, text in leaves(readers) if isinstance(text, str))
