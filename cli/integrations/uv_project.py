"""Finds the uv settings, lock file and local libraries that apply to Python code. Starts no program.

The settings may be spread over inline script metadata, requirements.txt, a project, its workspace and uv.toml. No uv
command reads all of these without writing a lock file, so they are merged into one `[tool.uv]` table for uv.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import unquote, urlsplit

from packaging.utils import canonicalize_name

from cli.integrations.other_tools import as_uv_settings
from node.features.integrations.packages.wheel_selection import PROVIDED_BY_HOST
from node.features.integrations.sources.errors import SourceUnusable
from node.features.integrations.sources.uv_command import without_credentials
from node.language.loading.source import SourceInvalid, decode_text
from node.system.disk import sha256_of

Table = dict[str, Any]

HOST_NAMES: Final = (PROVIDED_BY_HOST, "thaiyyal")
"""The requirements that every node meets, and that are never looked up."""
VERSION_RULES: Final = ("constraint-dependencies", "override-dependencies", "exclude-dependencies")
_UNUSED: Final = (
    *("workspace", "package", "managed", "build-backend", "conflicts", "environments", "required-version"),
    *("dev-dependencies", "default-groups", "dependency-groups", "cache-keys", "no-cache"),
    "required-environments",
)
_PATH_KEYS: Final = ("path", "url", "find-links", "index-url", "extra-index-url", "cache-dir")
_BUILD_FOLDERS: Final = ("build", "dist", "target")
_FILES_MAX: Final = 20_000


class Declaration(NamedTuple):
    """A file, and its settings in the form of a `[tool.uv]` table."""

    file: Path
    settings: Table


@dataclass(frozen=True)
class UvProject:
    """The merged `settings`, with absolute paths. They may contain credentials.

    `locked` is the pyproject.toml or script that `lock` belongs to. `digest` changes with the settings, the lock file
    and the local libraries, and is empty if there are none. `files` are the paths to watch for such changes. `built`
    names the libraries that do not come from an index.
    """

    digest: str = ""
    settings: Table = field(default_factory=dict, compare=False, repr=False)
    locked: Path | None = None
    lock: Path | None = None
    files: tuple[Path, ...] = field(default=(), compare=False, repr=False)
    built: tuple[str, ...] = ()


def read_project(
    folder: Path, declarations: Sequence[Declaration] = (), owner: Path | None = None
) -> UvProject:
    """Read the settings for code in `folder`. Raises `SourceUnusable` or `OSError`.

    `owner` is the file that lists the requirements. `declarations` take precedence over the files around `folder`.
    """
    folder = Path(os.path.abspath(folder))
    is_project = owner is not None and owner.name == "pyproject.toml"
    layers, root = _layers(folder)
    if not is_project:  # A project's version rules are for its own dependencies.
        layers = [Declaration(file, without(table, VERSION_RULES)) for file, table in layers]
    layers = [*declarations, *layers]
    settings = _merged(layers, root)
    lock = None
    if owner is not None and owner.suffix != ".txt":
        lock = root / "uv.lock" if is_project else Path(f"{owner}.lock").absolute()
    files = [*(each.file for each in layers), folder / "uv.toml", *filter(None, [lock])]
    content: list[object] = [table for _, each in layers if (table := without(each, _UNUSED))]
    if lock is not None and lock.is_file():
        content.append(_hash_of(lock))
    else:
        lock = None
    built = set()
    for name, path in _other_sources(settings, owner if is_project else None):
        built.add(name)
        if path is not None:
            files += (found := _library_files(path))
            content += [
                (name, str(each.relative_to(path)), _hash_of(each)) for each in found if each.is_file()
            ]
    text = without_credentials(json.dumps(content, sort_keys=True, default=str))
    digest = hashlib.sha256(text.encode()).hexdigest() if content else ""
    locked = owner.absolute() if owner and lock else None
    return UvProject(digest, settings, locked, lock, tuple(files), tuple(sorted(built)))


def has_uv_settings(pyproject: Path) -> bool:
    """Return whether a project has settings, a lock file or a URL that decides where a dependency comes from."""
    listed = table_at(read_toml(pyproject), "project").get("dependencies", ())
    return "@" in str(listed) or bool(read_project(pyproject.parent, owner=pyproject).digest)


def read_toml(path: Path, text: str | None = None) -> Table:
    """Parse a TOML file, or `text` as its content. Raises `SourceUnusable` or `OSError`."""
    try:
        text = decode_text(path.read_bytes()) if text is None else text
        return tomllib.loads(text)
    except SourceInvalid as error:
        raise SourceUnusable(f"{path}: {error.message}") from None
    except (tomllib.TOMLDecodeError, RecursionError) as error:
        line = re.search(r"at line (\d+)", str(error))
        number = line[1] if line else (text or "").rstrip().count("\n") + 1
        raise SourceUnusable(f"{path}:{number}: invalid TOML: {str(error).partition(' (at ')[0]}") from None


def table_at(table: Table, *keys: str) -> Table:
    """Return a nested table, or an empty one if it is missing."""
    for key in keys:
        table = found if isinstance(found := table.get(key), dict) else {}
    return table


def without(table: Mapping[str, Any], keys: Sequence[str]) -> Table:
    """Return a copy of a table without these keys."""
    return {key: value for key, value in table.items() if key not in keys}


def with_variables(text: str) -> str:
    """Replace each `${NAME}` with the value of that environment variable, if it is set."""
    return re.sub(r"\$\{(\w+)\}", lambda name: os.environ.get(name[1], name[0]), text)


def local_path(url: str) -> Path | None:
    """Return the path of a `file:` URL."""
    return Path(unquote(urlsplit(url).path)) if url.startswith("file:") else None


def _layers(folder: Path) -> tuple[list[Declaration], Path]:
    """Return the settings from `folder` up to its workspace's configuration, and the folder of the lock file."""
    above = (folder, *folder.parents)
    root = home = next((each for each in above if (each / "pyproject.toml").is_file()), folder)
    for each in (home, *home.parents):
        if "workspace" in _tool_settings(each):
            root = each if home in _members(each).values() else home
            break
    layers = []
    for each in above:
        found = [Declaration(file, read_toml(file)) for file in [each / "uv.toml"] if file.is_file()]
        found += [Declaration(each / "pyproject.toml", table) for table in [_tool_settings(each)] if table]
        if not each.is_relative_to(root):  # A project further up supplies only its configuration.
            found = [Declaration(file, without(table, VERSION_RULES)) for file, table in found]
        layers += found
        if found and root.is_relative_to(each):
            break
    return layers, root


def _pyproject(folder: Path) -> Table:
    return read_toml(folder / "pyproject.toml") if (folder / "pyproject.toml").is_file() else {}


def _tool_settings(folder: Path) -> Table:
    tool = table_at(_pyproject(folder), "tool")
    own = table_at(tool, "uv")
    return own if "index" in own else as_uv_settings(table_at(tool, "poetry"), table_at(tool, "pdm")) | own


def _members(root: Path) -> dict[str, Path]:
    """Return the folders of a workspace's members, by name."""
    workspace = table_at(_tool_settings(root), "workspace")
    included, excluded = (
        {
            Path(os.path.abspath(path))
            for each in workspace.get(key, ())
            if each != "."
            for path in root.glob(each)
        }
        for key in ("members", "exclude")
    )
    names = {each: table_at(_pyproject(each), "project").get("name") for each in {root, *included - excluded}}
    return {canonicalize_name(name): each for each, name in names.items() if name}


def _merged(layers: Sequence[Declaration], root: Path) -> Table:
    """Merge settings as uv does: arrays are joined, and otherwise the first layer that has a value wins."""
    merged: Table = {}
    for file, table in layers:
        try:
            table = _with_absolute_paths(without(table, _UNUSED), file.absolute().parent)
            sources = {
                canonicalize_name(name): [
                    _as_path(name, each, root)
                    for each in (listed if isinstance(listed, list) else [listed])
                    if not each.keys() & {"extra", "group"}
                ]
                for name, listed in table.pop("sources", {}).items()
                if canonicalize_name(name) not in HOST_NAMES
            }
            _add_indexes(merged, table.pop("index", ()))
        except AttributeError, TypeError:
            raise SourceUnusable(
                f"{file}: uv's `sources` must be a table of tables, and `index` an array of tables"
            ) from None
        if sources := {name: listed for name, listed in sources.items() if listed}:
            merged["sources"] = sources | merged.get("sources", {})
        for key, value in table.items():
            first = merged.setdefault(key, value)
            if first is not value and isinstance(first, list) and isinstance(value, list):
                merged[key] = first + value
            elif isinstance(first, dict) and isinstance(value, dict):
                merged[key] = value | first
    return merged


def _add_indexes(settings: Table, indexes: Sequence[Table]) -> None:
    for index in indexes:
        known = settings.setdefault("index", [])
        if index.get("default") and any(each.get("default") for each in known):
            index = without(index, ["default"]) | {"explicit": True}
        if (
            all(each.get("name") != index["name"] for each in known)
            if "name" in index
            else index.get("default") or not index.get("explicit")
        ):
            known.append(index)


def _as_path(name: str, source: Table, root: Path) -> Table:
    """Replace a source that is a workspace member by its path."""
    member = _members(root).get(canonicalize_name(name)) if source.get("workspace") is True else None
    return without(source, ["workspace"]) | {"path": str(member), "editable": True} if member else source


def _with_absolute_paths(value: Any, base: Path, key: str = "") -> Any:
    if isinstance(value, dict):
        keys = [each for each in value if each != "path" or "git" not in value]
        return value | {each: _with_absolute_paths(value[each], base, each) for each in keys}
    if isinstance(value, list):
        return [_with_absolute_paths(each, base, key) for each in value]
    if key not in _PATH_KEYS or not isinstance(value, str):
        return value
    value = with_variables(value)
    return value if ":" in value else os.path.abspath(base / value)


def _hash_of(file: Path) -> str:
    """Hash a file. The line endings of source files do not count, because Git can change them."""
    if file.suffix not in (".py", ".toml", ".lock", ".md"):
        return sha256_of(file)
    return hashlib.sha256(file.read_bytes().replace(b"\r\n", b"\n")).hexdigest()


def _declared_names(folder: Path) -> tuple[set[str], set[str]]:
    """Return the names of a project's dependencies, including the optional ones, and of its development tools."""

    def names(*groups: Any) -> set[str]:
        lines = (str(each).strip() for group in groups if isinstance(group, list) for each in group)
        return {canonicalize_name(re.split(r"[^\w.-]", each)[0]) for each in lines}

    table = _pyproject(folder)
    project, groups = table_at(table, "project"), table_at(table, "dependency-groups").values()
    return (
        names(project.get("dependencies"), *table_at(project, "optional-dependencies").values()),
        names(table_at(table, "tool", "uv").get("dev-dependencies"), *groups),
    )


def _other_sources(settings: Table, pyproject: Path | None) -> Iterator[tuple[str, Path | None]]:
    """Yield each library that is not from an index, with its path if it is local. Follows local libraries.

    Their named indexes are added to `settings`, so that uv finds their credentials. A workspace's many members, and
    development tools, count only if `pyproject` or a local library requires them.
    """
    given = settings.get("sources", {})
    waiting, seen = [(given, pyproject.absolute().parent if pyproject else None)], set()
    tools: set[str] = set()
    for sources, folder in waiting:  # The list grows during the loop.
        required, own_tools = _declared_names(folder) if folder else (set(sources), tools)
        tools |= own_tools
        for name, source in ((name, each) for name, listed in sorted(sources.items()) for each in listed):
            path = (
                Path(source["path"])
                if "path" in source and "git" not in source
                else local_path(source.get("url", ""))
            )
            is_unused = name not in required and (name in tools or (path is not None and _is_member(path)))
            if "index" in source or (name, path) in seen or is_unused:
                continue
            seen.add((name, path))
            yield name, path
            if path is not None and path.is_dir():
                own = _merged(*_layers(path))
                _add_indexes(
                    settings, [each | {"explicit": True, "default": False} for each in own.get("index", ())]
                )
                inherited = {each: given[each] for each in _declared_names(path)[0] & given.keys()}
                waiting.append((inherited | own.get("sources", {}), path))


def _is_member(path: Path) -> bool:
    return path.is_dir() and (path / "pyproject.toml").is_file() and _layers(path)[1] != path


def _library_files(path: Path) -> list[Path]:
    """Return a local library's files and folders, except hidden ones, environments and the results of builds.

    A file that Git ignores counts only if it is code or in a Python package, because it may have been generated.
    """
    if not path.is_dir():
        return [path]
    from cli.common.ignore_files import git_rules

    found: list[Path] = []
    packages: set[str] = set()
    rules, prefix = git_rules(path)
    for folder, folders, files in os.walk(path):
        folders[:] = sorted(
            each
            for each in folders
            if not re.fullmatch(r"\..*|.*\.egg-info|__pycache__|node_modules", each)
            and not (each in _BUILD_FOLDERS and folder == str(path))
            and not os.path.exists(f"{folder}/{each}/pyvenv.cfg")
        )
        if "__init__.py" in files or os.path.dirname(folder) in packages:
            packages.add(folder)
        found.append(Path(folder))
        for file in (Path(folder, each) for each in sorted(files) if not re.fullmatch(r"\..*|.*\.pyc", each)):
            is_code = folder in packages or file.suffix in (".py", ".so")
            if is_code or not rules.is_ignored(f"{prefix}{file.relative_to(path)}"):
                found.append(file)
        if len(found) > _FILES_MAX:
            raise SourceUnusable(
                f"{path}: this library has more than {_FILES_MAX} files; depend on a wheel of it instead"
            )
    return found
