"""The `templates check` command."""

from __future__ import annotations

import hashlib
import logging
import os
import shlex
import time
from collections.abc import Iterator, Mapping, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click
import msgspec
from click.core import ParameterSource

from cli.common import exits
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.ui.output import note, print_json
from cli.ui.text import one_line
from thaiyyal.api.templates.calls import JsonObject
from thaiyyal.client import ApiError

if TYPE_CHECKING:
    from node.features.editor.test_runs.planning.verdicts import SampleVerdict
    from node.features.templates.format.publishing.checks import TemplateFinding
    from node.features.templates.format.template import Tree

_SHOWN_MAX: Final = 200
_HIDDEN_FILES_MAX: Final = 100
_PART_CHARS: Final = 200_000  # per request; the body must fit even if every character is escaped
_PART_TEXTS: Final = 10_000
_OVERLAP_CHARS: Final = 70_000  # longer than any secret
_IGNORED_NAMES: Final = frozenset({".git", ".DS_Store", "__pycache__"})


@click.command("check")
@click.argument("folder", type=click.Path(exists=True, file_okay=False, path_type=Path))
@click.option(
    "--vault", is_flag=True, help="Also search the files for a node's stored secrets. --node implies this."
)
@node_option
@json_option
def check_command(folder: Path, vault: bool, addresses: list[str], as_json: bool) -> None:
    """Check that a template or a catalogue is ready to publish.

    Reports secrets, internal addresses, personal email addresses, unused parameters, a missing license, failing
    samples, branches that no sample covers, and an outdated index. Exits with status 1 if it finds any. To suppress a
    false positive, add it to `allowed` in template.json. No node is needed.

    \b
    Example:
      thaiyyal-node templates check flows
    """
    require_detect_secrets()
    from node.features.templates.format.index import CatalogueRefused
    from node.features.templates.format.publishing.checks import TemplateFinding, check_template

    scanner = NodeVaultScanner(addresses) if vault or is_node_named() else None
    root = folder
    findings: list[TemplateFinding] = []
    templates: dict[str, dict[str, bytes]] = {}
    try:
        if any((folder / filename).exists() for filename in ("template.json", "workflow.json")):
            root, templates = _read_template_folder(folder)
        else:
            templates, findings = _read_catalogue_folder(folder)
        for name, files in templates.items():
            findings += check_template(name, files | hidden_files(root / name), run_sample_quietly, scanner)
    except CatalogueRefused as error:
        findings.append(TemplateFinding("invalid", "", 1, "", str(error)))
    except OSError as error:
        raise exits.Stop(one_line(f"{error.filename or folder}: {error.strerror}"), exits.NOT_OK) from None
    blocking = [each for each in findings if not each.allowed]
    if as_json:
        listed = [msgspec.structs.asdict(each) | {"file": str(root / each.file)} for each in findings]
        report = {"passed": not blocking, "templates": [*templates], "findings": listed}
        print_json(report | {"vault": scanner and {"passed_over": scanner.skipped}})
    else:
        print_findings(root, findings)
        count = f"{len(templates)} template{'s' * (len(templates) != 1)}"
        note(f"{count}: {len(blocking)} to fix" if blocking else f"{count}: passed")
        if scanner is not None:
            scanner.report_skipped()
        if any(each.kind in ("secret", "address", "mail", "branch") for each in blocking):
            form = '[{"value": "…", "why": "…"}, {"branch": "STEP:PORT", "why": "…"}]'
            note(f'to allow a false positive, add it to template.json: "allowed": {form}')
    if blocking:
        raise SystemExit(exits.NOT_OK)


class NodeVaultScanner:
    """Searches texts for the values in a node's vault. `skipped` counts the secrets that it does not search for."""

    def __init__(self, addresses: list[str]) -> None:
        self._addresses = addresses
        self.skipped = 0

    def __call__(self, texts: Sequence[str]) -> dict[str, list[tuple[str, str]]]:
        """Implement `VaultScanner`. Exits the command if the caller lacks permission."""
        known: dict[str, list[tuple[str, str]]] = {}
        for batch in _batches(texts):
            response = self._find_secrets([part for _, part in batch])
            if response["more"]:
                raise exits.Stop("stored secrets appear in over 1,000 strings: remove them", exits.NOT_OK)
            self.skipped = response["passed_over"]
            for each in response["found"]:
                text, part = batch[each["text"]]
                what = "the secret" if each["kind"] == "secret" else "a secret field of the connection"
                known.setdefault(text, []).append(
                    (part[each["start"] : each["end"]], f"{what} {each['name']}")
                )
        return known

    def report_skipped(self) -> None:
        """Print how many secrets and connections were not searched for."""
        if self.skipped:
            note(
                f"not searched for: {self.skipped} secrets or connections that are linked, that you may not set, "
                "or that are shorter than 16 characters (6 for an admin)"
            )

    def _find_secrets(self, texts: list[str]) -> JsonObject:
        try:
            return call_node(self._addresses, lambda client: client.templates.find_secrets(texts))
        except ApiError as refusal:
            if refusal.status == 403:
                refusal.what_to_do = (
                    "This search needs permission to set secrets. `templates publish --no-vault` skips it."
                )
            raise


def require_detect_secrets() -> None:
    """Exit the command if detect-secrets is not installed, so that no template passes unscanned."""
    if find_spec("detect_secrets") is None:
        how = "thaiyyal-node self python -m pip install 'thaiyyal-node[publish]'"
        raise exits.Stop(f"the secret scan needs detect-secrets, which is not installed: {how}", exits.NOT_OK)


def is_node_named() -> bool:
    """Return whether `--node` is on the command line. A CI environment may set a node for other purposes."""
    return click.get_current_context().get_parameter_source("addresses") is ParameterSource.COMMANDLINE


def run_sample_quietly(workflow: Tree, sample: Tree) -> SampleVerdict:
    """Run a sample in this process with step logs disabled, as they may contain secrets. Raises `LoadError`."""
    from node.features.editor.test_runs.sample_runs.local import run_sample

    logger = logging.getLogger("workflow.step")
    was, logger.disabled = logger.disabled, True
    try:
        return run_sample(workflow, sample)
    finally:
        logger.disabled = was


def print_findings(root: Path, findings: Sequence[TemplateFinding]) -> None:
    """Print one `file:line: message` line per finding, which editors and CI systems can parse."""
    for each in findings[:_SHOWN_MAX]:
        text = f"allowed: {each.message} ({each.allowed})" if each.allowed else each.message
        click.echo(one_line(f"{root / each.file}:{each.line}: {each.place}{': ' * bool(each.place)}{text}"))
    if len(findings) > _SHOWN_MAX:
        note(f"{len(findings) - _SHOWN_MAX} more")


def hidden_files(template: Path) -> dict[str, bytes]:
    """Return the template's dotfiles, such as `.env`.

    Nodes ignore them, but Git and web servers would still publish them. Raises `CatalogueRefused` or `OSError`.
    """
    from node.features.templates.folder import read_file
    from node.features.templates.format.index import CatalogueRefused

    paths = []
    for place, folders, files in os.walk(template):
        folders[:] = sorted(set(folders) - _IGNORED_NAMES)
        inner = (Path(place, each).relative_to(template).as_posix() for each in set(files) - _IGNORED_NAMES)
        paths += [each for each in inner if "/." in f"/{each}"]
        if len(paths) > _HIDDEN_FILES_MAX:
            raise CatalogueRefused(f"{template.name} has over {_HIDDEN_FILES_MAX} hidden files: remove them")
    return {path: read_file(template.parent, f"{template.name}/{path}") for path in paths}


def _read_template_folder(folder: Path) -> tuple[Path, dict[str, dict[str, bytes]]]:
    from node.features.templates.folder import read_template_files

    if folder.name in ("", "..") or folder.is_symlink():
        folder = folder.resolve()
    return folder.parent, {folder.name: read_template_files(folder.parent, folder.name)}


def _read_catalogue_folder(folder: Path) -> tuple[dict[str, dict[str, bytes]], list[TemplateFinding]]:
    from node.features.templates.folder import read_catalogue_files
    from node.features.templates.format.index import INDEX, CatalogueRefused, is_package_file
    from node.features.templates.format.publishing.checks import TemplateFinding

    templates: dict[str, dict[str, bytes]] = {}
    digests = {}
    for path, content in read_catalogue_files(folder):
        digests[path] = hashlib.sha256(content).hexdigest()
        if not is_package_file(path):
            name, _, inner = path.partition("/")
            templates.setdefault(name, {})[inner] = content
    if not templates:
        raise CatalogueRefused(
            "no templates found: a template is a folder with workflow.json and template.json"
        )
    if not os.path.lexists(folder / INDEX):
        return templates, []
    return templates, [TemplateFinding("index", INDEX, *each) for each in _index_problems(folder, digests)]


def _index_problems(folder: Path, digests: Mapping[str, str]) -> Iterator[tuple[int, str, str]]:
    """Yield (line, key, message) for each way in which the index is invalid or out of date."""
    from node.features.templates.folder import read_file
    from node.features.templates.format.index import INDEX, CatalogueRefused, check_not_expired, read_index
    from node.features.templates.format.publishing.fragments import extract_fragments

    content = read_file(folder, INDEX)
    try:
        index = read_index(content)
    except CatalogueRefused as error:
        yield 1, "", str(error)
        return
    faults: dict[tuple[str, ...], str] = {}
    try:
        check_not_expired(index, time.time())
    except CatalogueRefused as error:
        faults["expires",] = str(error)
    rebuild_command = f"thaiyyal-node templates catalogues index {shlex.quote(str(folder))}"
    for path in sorted(digests.keys() | index.files.keys()):
        if digests.get(path) != index.files.get(path):
            how = "was removed" if path not in digests else "has changed" if path in index.files else "is new"
            faults["files", path] = f"the index is out of date, because this file {how}: {rebuild_command}"
    lines = {piece.path: piece.line for piece in extract_fragments(INDEX, content)} if faults else {}
    yield from ((lines.get(place, 1), place[-1], text) for place, text in faults.items())


def _batches(texts: Sequence[str]) -> Iterator[list[tuple[str, str]]]:
    """Split the texts into overlapping parts, and yield request-sized batches of (text, part)."""
    batch: list[tuple[str, str]] = []
    size = 0
    for text in texts:
        for start in range(0, max(len(text) - _OVERLAP_CHARS, 1), _PART_CHARS - _OVERLAP_CHARS):
            part = text[start : start + _PART_CHARS].encode(errors="replace").decode()
            if size + len(part) > _PART_CHARS or len(batch) == _PART_TEXTS:
                yield batch
                batch, size = [], 0
            batch.append((text, part))
            size += len(part)
    yield batch
