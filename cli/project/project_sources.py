"""Selects the files of a project's package, and separates the data files in workflows/ from the workflow files."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from cli.common import exits
from cli.project.data_files import DataFiles
from cli.project.data_rules import FOREIGN, IGNORE_FILE, LISTED, SECRET
from cli.project.layout import Project, report_wrong_endings, source_files
from cli.project.python_files import SourceFiles, StepsInvalid, declares_workflows
from cli.workflows.definition_files import form_of, is_workflow
from cli.workflows.parsed_files import parse_file


def workflow_modules(project: Project) -> list[Path]:
    """Return the Python files in workflows/ that declare workflows. Raises `StepsInvalid`."""
    return list(filter(declares_workflows, source_files(project.workflows, ending=".py")))


def project_sources(project: Project, workflows: list[Path]) -> SourceFiles:
    """Collect steps/, the Python files `workflows`, and the modules and data files that they use.

    Raises `StepsInvalid`.
    """
    problems: list[str] = []
    sources = SourceFiles(project.root)
    data = DataFiles(sources, partial(_is_definition, project))
    for path in source_files(project.steps):
        name = path.relative_to(project.root).as_posix()
        if (readable := os.fsencode(name).decode(errors="replace")) != name:
            raise StepsInvalid(
                f"{project.root / readable}: rename the file, because its name is not valid UTF-8"
            )
        if path.suffix == ".py":
            sources.add([] if data.rules.is_foreign(name) else [path])
        elif (reason := data.add(name)) == SECRET:
            problems.append(
                f"{path}: this file seems to hold a secret, and steps/ is uploaded unencrypted. Move the file out of "
                'steps/, store each value with `thaiyyal-node secrets set NAME`, and read it with ctx.secret("NAME"). '
                f"If it holds no secret, add the line !{name} to {IGNORE_FILE}"
            )
        elif reason not in ("", LISTED, FOREIGN):
            sources.left_out[name] = reason
    if problems:
        raise StepsInvalid(*problems)
    sources.add(workflows)
    data.add_used()
    return sources


def workflow_folder_files(folder: Path, report: Callable[[str], None] = lambda problem: None) -> list[Path]:
    """Return the files in a project's workflows/, except data files. `report` is as for `document_files`."""
    project, paths = Project(Path(os.path.abspath(folder)).parent), source_files(folder, report)
    used: set[str] = set()
    python = [Path(os.path.abspath(path)) for path in paths if str(path).endswith(".py")]
    if len(python) < len(paths):
        with suppress(StepsInvalid):  # Reading the code reports it.
            used = project_sources(project, list(filter(declares_workflows, python))).used

    def is_data(path: Path) -> bool:
        name = f"workflows/{path.relative_to(folder).as_posix()}"
        return name in used and path.suffix != ".py" and not _is_workflow_file(path, if_invalid=False)

    if used:
        paths = [path for path in paths if not is_data(path)]
    report_wrong_endings(paths, report)
    return paths


def _is_definition(project: Project, path: Path) -> bool:
    """Return whether a file defines a resource of the project. A file that cannot be parsed may be a workflow."""
    if path.is_relative_to(project.workflows):
        return path.suffix == ".sig" or _is_workflow_file(path, if_invalid=True)
    others = (project.config, project.schedules, project.webhooks, project.calendars)
    return any(map(path.is_relative_to, others))


def _is_workflow_file(path: Path, *, if_invalid: bool) -> bool:
    if not form_of(path):
        return False
    try:
        value = parse_file(path).source.value
    except exits.Stop:
        return if_invalid
    if not isinstance(value, dict):
        return if_invalid and value is None
    return is_workflow(value) or "workflow_id" in value or value.get("language") in (1, 2)
