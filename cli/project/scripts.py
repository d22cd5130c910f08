"""Reads Python files outside a project for `deploy`. Each file that declares workflows becomes its own package."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from cli.project.code_workflows import add_code_workflows
from cli.project.config import ProjectConfig
from cli.project.data_files import DataFiles
from cli.project.files import ProjectFiles
from cli.project.layout import Project, find_project
from cli.project.python_files import SourceFiles, StepsInvalid, declares_workflows, module_name
from cli.project.steps_package import CodePackage
from cli.workflows.folder_files import WorkflowFolder, list_folder_files
from node.language.packages.descriptions import DEPLOYED_PREFIX


def read_scripts(paths: Sequence[Path], on: dict[str, str]) -> ProjectFiles:
    """Read and import files and folders, and add the node labels `on` to each workflow."""
    files = ProjectFiles(
        Project(Path()), ProjectConfig("", "deploy"), WorkflowFolder(Path()), is_project=False
    )
    try:
        packages = script_packages(paths)
        add_code_workflows(files.workflows, packages, on)
        used = {file.package for file in files.workflows.files.values()}
        files.scripts = [each for each in packages if each.package in used]
    except StepsInvalid as error:
        files.other_problems += error.args
        files.workflows.files.clear()
    return files


def script_packages(paths: Sequence[Path]) -> list[CodePackage]:
    """Return a package for each file, and for each imported file that declares workflows. Raises `StepsInvalid`."""
    waiting = [_with_import_root(file) for path in paths for file in _files_in(path)]
    found: dict[str, CodePackage] = {}
    for root, file in waiting:  # The list grows during the loop.
        module = module_name(root, file)
        name = DEPLOYED_PREFIX + ("-".join(re.findall("[a-z0-9]+", module.lower())) or module.encode().hex())
        if name not in found:
            sources = SourceFiles(root)
            sources.add([file])
            DataFiles(sources).add_used()
            folders = [root / each for each in file.relative_to(root).parents]
            folders += [root / ".."] if os.path.basename(os.path.abspath(root)) == "src" else []
            found[name] = CodePackage.of(name, file, sources, [module], folders)
            waiting += [(root, root / each) for each in sources.contents if declares_workflows(root / each)]
        elif not file.samefile(other := found[name].location):
            raise StepsInvalid(f"{file}: this file and {other} would both be the package {name}; rename one")
    return list(found.values())


def _files_in(path: Path) -> Iterator[Path]:
    """Yield the file itself, or those of a folder that declare workflows."""
    project, whole = find_project(path), Path(os.path.abspath(path))
    if project is not None and (whole == project.root or whole.is_relative_to(project.workflows)):
        raise StepsInvalid(f"{path}: this belongs to a project; deploy the project with: thaiyyal-node apply")
    if not path.is_dir():
        if path.suffix != ".py":
            advice = "register a JSON or YAML workflow with: thaiyyal-node workflows register FILE"
            raise StepsInvalid(f"{path}: the name of a Python file ends in .py; {advice}")
        yield path
        return
    files = [each for each in list_folder_files(path) if not each.name.startswith("test_")]
    if not (files := list(filter(declares_workflows, files))):
        raise StepsInvalid(f"{path}: no Python file here uses @workflow; subfolders are not searched")
    yield from files


def _with_import_root(file: Path) -> tuple[Path, Path]:
    """Return the folder from which a file is imported, and the file's path through that folder.

    The folder is the file's own, or the one that contains its Python package.
    """
    whole = Path(os.path.abspath(file))
    root = whole.parent
    while (root / "__init__.py").is_file() and root != root.parent:
        root = root.parent
    shown = Path(os.path.relpath(root))
    return shown, shown / whole.relative_to(root)
