"""What keeps a template from being published. No finding quotes a secret or an address.

`allowed` in template.json is the way out of a false alarm, and everybody who reads the template sees it:

    "allowed": [{"value": "10.0.0.1", "why": "…"}, {"branch": "send:error", "why": "…"}, {"file": "a.zip", "why": "…"}]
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

from workflow.definition import LoadError
from workflow.places import parse_path
from workflow.source import SourceInvalid, decode_text, read_source
from workflow.templates.cards import card_of, check_readme
from workflow.templates.needs import needs_of, steps_in
from workflow.templates.parameters import Path, check_schemas, parameters_of, path_of
from workflow.templates.publishing.addresses import inner_addresses, mail_addresses, readings
from workflow.templates.publishing.pieces import Piece, leaves, pieces_of
from workflow.templates.publishing.secrets import keywords_in, keywords_max, secrets_in
from workflow.templates.template import Template, TemplateInvalid, Tree, read_template
from workflow.trials.sampling import loaded
from workflow.trials.verdicts import Outcome, untaken

ABOUT: Final = "template.json"
WORKFLOW: Final = "workflow.json"
ALLOWED: Final = "allowed"
_DIFFERENCES_MAX: Final = 5  # told of one sample
_ADVICE: Final = {
    "secret": "keep it in a connection or a secret, and change it if others have seen it",
    "address": "make it a parameter, or write one under example.com",
    "mail": "write one under example.com",
}

Run = Callable[[Tree, Tree], Outcome]
"""A workflow on a sample. Raises LoadError."""
Known = Callable[[Sequence[str]], Mapping[str, Sequence[tuple[str, str]]]]
"""Of these texts, those that have something of a vault, with (that part of the text, what it is)."""


class Finding(Struct, frozen=True, omit_defaults=True):
    """`file`: within the catalogue. `place`: as parameters name places, or the keys that lead there. `allowed`: why it
    does not count."""

    kind: str
    file: str
    line: int
    place: str
    message: str
    allowed: str = ""


class Allowance(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """It has one of: a `value` that may stand in the template, a `branch` (`STEP:PORT`) that no sample need take, a
    `file` that need not be readable."""

    value: str = ""
    branch: str = ""
    file: str = ""
    why: str = ""


class _Found(NamedTuple):
    kind: str
    file: str
    path: Path
    message: str
    quotes: str = ""  # what is said beyond that, which may have values of the template
    line: int = 0
    allowed: str = ""


def findings_of(name: str, files: Mapping[str, bytes], run: Run, known: Known | None = None) -> list[Finding]:
    """Of one template; `files` by their paths within it. Runs its schemas and its samples."""
    return _Check(name, files, run, known).findings()


class _Check:
    def __init__(self, name: str, files: Mapping[str, bytes], run: Run, known: Known | None) -> None:
        self._name, self._files, self._run, self._known = name, files, run, known
        self._pieces = [piece for path in sorted(files) for piece in pieces_of(path, files[path])]
        self._allowances: list[Allowance] = []
        self._hidden: set[str] = set()  # texts in which something was found

    def findings(self) -> list[Finding]:
        found = [*self._of_allowances(), *self._of_texts()]
        # A message may have a part of a value, or what was computed from it.
        may_quote = not any(each.kind in _ADVICE and not each.allowed for each in found)
        try:
            template = read_template(self._name, self._files)
        except TemplateInvalid as error:
            found.append(self._invalid(error))
        else:
            found += [*self._of_about(template), *self._of_parameters(template), *self._of_runs(template)]
        return list(dict.fromkeys(self._told(each, may_quote=may_quote) for each in found))

    def _of_allowances(self) -> Iterator[_Found]:
        written = self._tree(ABOUT).get(ALLOWED, [])
        form = "is a list of objects with `why`, and one of `value`, `branch` and `file`"
        for at, each in enumerate(written if isinstance(written, list) else [None]):
            try:
                allowance = msgspec.convert(each, Allowance)
            except msgspec.ValidationError:
                allowance = Allowance()
            if (
                not allowance.why.strip()
                or sum(map(bool, (allowance.value, allowance.branch, allowance.file))) != 1
            ):
                yield _Found("allowance", ABOUT, (ALLOWED, at), f"`{ALLOWED}` {form}")
                continue
            self._allowances.append(allowance)
            texts = (
                text for piece in self._pieces if not _allows(piece) for text in readings(piece.text or "")
            )
            if allowance.value and not any(allowance.value in text for text in texts):
                yield _Found("allowance", ABOUT, (ALLOWED, at), "this value stands nowhere else: take it out")

    def _of_texts(self) -> Iterator[_Found]:
        texts = list(dict.fromkeys(piece.text for piece in self._pieces if piece.text))
        known = self._known(texts) if self._known else {}
        keywords = 0
        for at, piece in enumerate(self._pieces):
            if (keywords := keywords + keywords_in(piece)) > keywords_max:
                text = f"over {keywords_max:,} places like `password=` (limit: keywords_max), so the search ends here"
                self._hidden.update(each.text or "" for each in self._pieces[at:] if each.path)
                yield _Found("secret", piece.file, (), f"{text}: take them out", line=piece.line)
                return
            if piece.text is None:
                why = next((each.why for each in self._allowances if each.file == piece.file), "")
                text = "an archive that is locked, damaged or too big to be looked into: unpack it, or take it out"
                yield _Found("unreadable", piece.file, piece.path, text, line=piece.line, allowed=why)
                continue
            told = set()
            for kind, value, what in _hits(piece, known.get(piece.text, ())):
                why = self._why_allowed(value, piece.text)
                if not why:
                    self._hidden.add(piece.text)
                if (kind, why) not in told and not (why and _allows(piece)):
                    told.add((kind, why))
                    text = what if why else f"{what}: {_ADVICE[kind]}"
                    yield _Found(kind, piece.file, piece.path, text, line=piece.line, allowed=why)

    def _why_allowed(self, value: str, text: str) -> str:
        fitting = (each for each in self._allowances if each.value and value in each.value)
        return next((each.why for each in fitting if any(each.value in one for one in readings(text))), "")

    def _of_about(self, template: Template) -> Iterator[_Found]:
        if not template.about.licence.strip():
            text = 'it has no licence, so nobody may use it: name one, as "licence": "MIT"'
            yield _Found("licence", ABOUT, ("licence",), text)
        try:
            check_readme(self._name, template.readme)
        except TemplateInvalid as error:
            text = "HTML: write Markdown, or put it between backticks"
            yield _Found("readme", "README.md", (), text, line=_line_in(str(error)))
        try:
            card_of(dataclasses.replace(_with(template, {}), readme=""))
        except TemplateInvalid as error:
            yield self._invalid(error)

    def _of_parameters(self, template: Template) -> Iterator[_Found]:
        declared, sound = template.about.parameters, {}
        whole = {"workflow": template.workflow, "schedule": template.about.schedule}
        for name, written in declared.items():
            try:
                check_schemas(_with(template, {name: written}))
            except TemplateInvalid as error:
                why = str(error).split(": ", 2)[-1]
                yield _Found("parameter", ABOUT, ("parameters", name), "the parameter cannot be used", why)
                continue
            sound[name] = written
            for at in parameters_of(_with(template, {name: written}))[0].at:
                if not _is_read(template, path_of(at, whole)):
                    text = "the parameter is unused: no step reads what stands at a place of it"
                    yield _Found("parameter", ABOUT, ("parameters", name), text, at)
        try:
            parameters_of(_with(template, sound))
        except TemplateInvalid as error:
            why = str(error).partition(": ")[2]
            yield _Found("parameter", ABOUT, ("parameters",), "the parameters do not fit together", why)

    def _of_runs(self, template: Template) -> Iterator[_Found]:
        try:
            loaded(template.workflow)
        except LoadError as error:
            yield from _of_refusal(error, "workflow", WORKFLOW, "the workflow does not load")
            return
        if not template.samples:
            text = "it has no sample: write samples/NAME.json, or publish it with --execution"
            yield _Found("sample", "samples", (), text)
            return
        outcomes = []
        for name, sample in template.samples.items():
            file = f"samples/{name}.json"
            try:
                outcomes.append(self._run(template.workflow, sample))
            except LoadError as error:
                yield from _of_refusal(error, "sample", file, "the sample does not fit the workflow")
                continue
            for each in outcomes[-1].differences[:_DIFFERENCES_MAX]:
                yield _Found("sample", file, tuple(parse_path(each.place)), "the sample fails", each.message)
        for path in self._files.keys() - {f"samples/{name}.json" for name in template.samples}:
            if path.startswith("samples/") and path.endswith(".json") and "/." not in path:
                yield _Found(
                    "sample", path, (), "it is never tried: a name has small letters, digits, `-` and `_`"
                )
        if len(outcomes) == len(template.samples):
            yield from self._of_branches(template.workflow, outcomes)

    def _of_branches(self, workflow: Tree, outcomes: list[Outcome]) -> Iterator[_Found]:
        edges = [(edge.source, edge.handle) for edge in loaded(workflow).plan.definition.edges]
        for branch in untaken(workflow, outcomes):
            name = f"{branch.step}:{branch.port}"
            why = next((each.why for each in self._allowances if each.branch == name), "")
            text = f"no sample takes the branch {':'.join(map(self._shown, branch))}" + (
                "" if why else ": add one that does"
            )
            yield _Found("branch", WORKFLOW, ("edges", edges.index(branch)), text, allowed=why)

    def _invalid(self, error: TemplateInvalid) -> _Found:
        found = re.match(rf"{re.escape(self._name)}/([^\s:]+):? (.*)", str(error), re.DOTALL)
        file, why = found.groups() if found else ("", str(error))
        return _Found("invalid", file, (), "it is no template", why, _line_in(why))

    def _told(self, found: _Found, *, may_quote: bool) -> Finding:
        message = found.message
        if found.quotes:
            message += (
                f": {found.quotes}" if may_quote else "; more is told when no secret or address is left"
            )
        paths = ((found.file, found.path[:length]) for length in range(len(found.path), 0, -1))
        line = found.line or next((self._lines[each] for each in paths if each in self._lines), 1)
        file = f"{self._name}/{self._shown(found.file)}".rstrip("/")
        return Finding(found.kind, file, line, self._place(found.file, found.path), message, found.allowed)

    def _place(self, file: str, path: Path) -> str:
        if file == WORKFLOW and len(path) > 2 and path[0] == "nodes":
            with suppress(LookupError, TypeError):
                path = (self._tree(WORKFLOW)["nodes"][path[1]]["id"], *path[3 if path[2] == "data" else 2 :])
        return ".".join(self._shown(str(each))[:100] for each in path)

    def _shown(self, text: str) -> str:
        return "***" if text in self._hidden else text

    @cached_property
    def _lines(self) -> dict[tuple[str, Path], int]:
        return {
            (piece.file, piece.path[:length]): piece.line
            for piece in reversed(self._pieces)
            for length in range(1, len(piece.path) + 1)
        }

    @cached_property
    def _trees(self) -> dict[str, Any]:
        trees = {}
        for file in self._files.keys() & {ABOUT, WORKFLOW}:
            with suppress(SourceInvalid):
                trees[file] = read_source(decode_text(self._files[file]), "json").value
        return trees

    def _tree(self, file: str) -> Tree:
        tree = self._trees.get(file)
        return tree if isinstance(tree, dict) else {}


def _hits(piece: Piece, known: Sequence[tuple[str, str]]) -> Iterator[tuple[str, str, str]]:
    """(kind, value, what it is)."""
    yield from (("secret", value, f"the value of {what}") for value, what in known)
    yield from (("secret", value, f"looks like a secret ({what})") for value, what in secrets_in(piece))
    for text in readings(piece.text or ""):
        yield from (("address", host, what) for host, what in inner_addresses(text, piece.name))
        yield from (("mail", each, "a person's mail address") for each in mail_addresses(text))


def _allows(piece: Piece) -> bool:
    return piece.file == ABOUT and piece.path[:1] == (ALLOWED,) and piece.path[2:] == ("value",)


def _with(template: Template, parameters: dict[str, Tree]) -> Template:
    return dataclasses.replace(template, about=replace(template.about, parameters=parameters))


def _line_in(text: str) -> int:
    found = re.search(r"\bline (\d+)", text)
    return int(found[1]) if found else 0


def _of_refusal(error: LoadError, kind: str, file: str, message: str) -> Iterator[_Found]:
    for path, why in [(each.path, each.message) for each in error.problems] or [("", error.text)]:
        yield _Found(kind, file, tuple(parse_path(path)), message, why)


def _is_read(template: Template, path: Path) -> bool:
    """In doubt it is: a Python step may read any input, and so may `inputs[name]`."""
    workflow = template.workflow
    if path[:2] == ("workflow", "nodes") and path[3] == "data":
        return path[4] != "label" and not str(path[4]).startswith("_")
    if path[:2] != ("workflow", "inputs") or needs_of(workflow).python:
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
