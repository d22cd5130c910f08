"""Reads catalogues from the local disk, for the built-in catalogue and for CLI commands.

A node never reads a folder that a caller names.
"""

from __future__ import annotations

import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from node.features.templates.format.index import (
    PACKAGES,
    CatalogueRefused,
    CatalogueSizeCounter,
    bytes_max_of,
    check_paths,
    file_too_large_error,
    files_max,
)

# The catalogue is next to this file in a wheel (see pyproject.toml), and at the top level in a checkout.
_BUILT_IN_FOLDERS: Final = (Path(__file__).parent / "built-in", Path(__file__).parents[3] / "templates")
_IGNORED_NAMES: Final = frozenset({"__pycache__", "Thumbs.db", "desktop.ini"})
_TEMPLATE_FILES: Final = ("template.json", "workflow.json")


def built_in_files() -> dict[str, bytes]:
    """Return the files of the built-in catalogue by path. Blocks on disk I/O."""
    return next((dict(read_catalogue_files(place)) for place in _BUILT_IN_FOLDERS if place.is_dir()), {})


def read_catalogue_files(folder: Path) -> Iterator[tuple[str, bytes]]:
    """Yield (path, content) for the files of all templates and those under `packages/`.

    Skips names that start with a dot, and folders with neither template.json nor workflow.json. Raises
    `CatalogueRefused` or `OSError`.
    """
    paths: list[str] = []
    for top in sorted(folder.iterdir()):
        if _is_included(top) and (
            top.name == PACKAGES or any((top / filename).exists() for filename in _TEMPLATE_FILES)
        ):
            _collect(folder, top, paths)
    yield from _read(folder, paths)


def read_template_files(folder: Path, name: str) -> dict[str, bytes]:
    """Return one template's files, keyed by their paths in its folder. Raises `CatalogueRefused` or `OSError`."""
    paths: list[str] = []
    _collect(folder, folder / name, paths)
    return {path.partition("/")[2]: content for path, content in _read(folder, paths)}


def _read(folder: Path, paths: list[str]) -> Iterator[tuple[str, bytes]]:
    check_paths(paths)
    sizes = CatalogueSizeCounter()
    for path in paths:
        content = read_file(folder, path)
        sizes.count(path, len(content))
        yield path, content


def read_file(folder: Path, path: str) -> bytes:
    """Read a regular file at an already validated path. Raises `CatalogueRefused` or `OSError`."""
    file = folder
    for part in path.split("/"):
        file /= part
        if file.is_symlink():
            raise symlink_error(file.relative_to(folder).as_posix())
    if not stat.S_ISREG(file.stat().st_mode):
        raise CatalogueRefused(f"{path} is not a regular file: remove it")
    with file.open("rb") as opened:
        content = opened.read(min(file.stat().st_size, bytes_max_of(path)) + 1)
    if len(content) > bytes_max_of(path):
        raise file_too_large_error(path)
    return content


def symlink_error(path: str) -> CatalogueRefused:
    """Return the error for a symbolic link in a folder or in a Git repository."""
    return CatalogueRefused(f"{path} is a link, which a catalogue cannot contain: replace it with its target")


def _collect(folder: Path, place: Path, paths: list[str]) -> None:
    path = place.relative_to(folder).as_posix()
    if place.is_symlink():
        raise symlink_error(path)
    if not place.is_dir():
        paths.append(path)
        return
    for each in sorted(filter(_is_included, place.iterdir())):
        if len(paths) <= files_max:  # one file over the limit is enough to reject the catalogue
            _collect(folder, each, paths)


def _is_included(path: Path) -> bool:
    return not path.name.startswith(".") and path.name not in _IGNORED_NAMES
