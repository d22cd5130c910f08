"""Reads the libraries that Python code declares: in inline script metadata, pyproject.toml or requirements.txt."""

from __future__ import annotations

import os
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from packaging.requirements import InvalidRequirement, Requirement
from packaging.utils import canonicalize_name

from cli.integrations.uv_project import (
    HOST_NAMES,
    Declaration,
    Table,
    UvProject,
    local_path,
    read_project,
    read_toml,
    table_at,
    with_variables,
)
from cli.project.python_files import SourceFiles, StepsInvalid, read_file
from node.features.integrations.sources.errors import SourceUnusable
from node.features.integrations.sources.uv_command import without_credentials
from node.language.loading.source import SourceInvalid, decode_text

_INLINE_BLOCK: Final = re.compile(r"^# /// script[ \t]*\n((?:#.*\n)*?)# ///[ \t]*$", re.MULTILINE)
_DEPENDENCY_FILE: Final = re.compile(r"(^|/)((pyproject|uv)\.toml|requirements[\w.-]*\.(txt|in)|pip\.conf)$")
_OPTION: Final = re.compile(r"(--[\w-]+|-\w)[ =]*(.*)")
_COMMENT_OR_HASH: Final = re.compile(r"(^|\s)(#.*|--hash[= ]\S+)")
_LONG_OPTIONS: Final = {
    "-r": "--requirement",
    "-c": "--constraint",
    "-e": "--editable",
    "-i": "--index-url",
    "-f": "--find-links",
}


class Dependencies(NamedTuple):
    """The sorted requirements of some code, the file that declares them, and the settings that say where they are."""

    requirements: tuple[str, ...] = ()
    file: Path | None = None
    project: UvProject = UvProject()

    @property
    def identity(self) -> tuple[str, ...]:
        """The strings that change when the code needs other libraries. They are the same on every machine."""
        return (
            (*self.requirements, self.project.digest)
            if self.requirements and self.project.digest
            else self.requirements
        )

    @property
    def advice(self) -> str:
        """The advice for an import of a library that is missing."""
        if self.file is not None:
            return f"add its library to the dependencies in {self.file}"
        return (
            "declare its library in a requirements.txt or pyproject.toml, or in a `# /// script` block (PEP 723) "
            "at the top of the file"
        )


def read_dependencies(sources: SourceFiles, folders: Sequence[Path]) -> Dependencies:
    """Return what the inline blocks declare, or else the first dependency file in `folders`. Raises `StepsInvalid`.

    A pyproject.toml may also be further up. A dependency file may serve other programs too, so it is ignored if the
    code imports no library.
    """
    try:
        return _read(sources, folders)
    except SourceUnusable as error:
        raise StepsInvalid(error.message) from None
    except OSError as error:
        raise StepsInvalid(f"{error.filename}: {error.strerror}") from None


def without_index_credentials(files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the files without the credentials that URLs have in inline script metadata and in dependency files."""
    cleaned = dict(files)
    for name, content in files.items():
        if name.endswith(".py") or _DEPENDENCY_FILE.search(name):
            text = content.decode(errors="surrogateescape")
            if name.endswith(".py"):
                text = _INLINE_BLOCK.sub(lambda block: without_credentials(block[0]), text)
            else:
                text = without_credentials(text)
            cleaned[name] = text.encode(errors="surrogateescape")
    return cleaned


def _read(sources: SourceFiles, folders: Sequence[Path]) -> Dependencies:
    inline = {}
    for name, content in sources.contents.items():
        text, path = content.decode(errors="replace") if name.endswith(".py") else "", sources.root / name
        if block := _INLINE_BLOCK.search(text):
            toml = "\n" * text.count("\n", 0, block.start(1)) + re.sub(r"(?m)^# ?", "", block[1])
            inline[path] = toml, read_toml(path, toml)
    if inline:
        declared = [each for path, found in inline.items() for each in _listed_in(path, *found)]
        settings = [Declaration(path, table_at(table, "tool", "uv")) for path, (_, table) in inline.items()]
        return _checked(
            declared,
            next((each for each in inline if os.path.isfile(f"{each}.lock")), next(iter(inline))),
            settings,
        )
    candidates = [folder / name for folder in folders for name in ("pyproject.toml", "requirements.txt")]
    candidates += [
        Path(os.path.relpath(each / "pyproject.toml")) for each in Path(os.path.abspath(folders[-1])).parents
    ]
    for path in filter(os.path.isfile, candidates) if sources.imports_libraries else ():
        if path.suffix == ".txt":
            settings = []
            declared = list(_requirement_lines(path, settings))
            _search_pypi_last([index for _, table in settings for index in table.get("index", ())])
            return _checked(declared, path, settings)
        text = _read_text(path)
        if "dependencies" in (project := table_at(read_toml(path, text), "project")):
            return _checked(_listed_in(path, text, project), path, [])
    return Dependencies()


def _checked(declared: Sequence[tuple[str, str]], file: Path, settings: list[Declaration]) -> Dependencies:
    """Validate pairs of a location and a requirement. A requirement's URL becomes a source in the settings."""
    requirements, sources = set(), defaultdict(list)
    for location, text in declared:
        try:
            requirement = Requirement(text)
        except InvalidRequirement:  # The text is not quoted, because a URL may hold a password.
            raise StepsInvalid(
                f"{location}: write a dependency as NAME, NAME>=VERSION or NAME @ URL"
            ) from None
        if canonicalize_name(requirement.name) in HOST_NAMES:
            continue
        if requirement.url:
            source = _source_at(requirement.url) | (
                {"marker": str(requirement.marker)} if requirement.marker else {}
            )
            sources[canonicalize_name(requirement.name)].append(source)
            requirement.url = None
        requirements.add(str(requirement))
    settings += [Declaration(file, {"sources": sources})] if sources else []
    return Dependencies(tuple(sorted(requirements)), file, read_project(file.parent, settings, file))


def _source_at(url: str) -> Table:
    """Convert the URL of a requirement to an entry of `[tool.uv.sources]`."""
    url = re.sub(r"^file://+\$\{PROJECT_ROOT\}/", "", url)
    address, _, fragment = url.partition("#")
    source = {"subdirectory": found[1]} if (found := re.search("subdirectory=([^&]+)", fragment)) else {}
    if git := re.fullmatch(r"git\+(\w+://[^/]*/[^@]*)(?:@(.+))?", address):
        return source | {"git": git[1]} | ({"rev": git[2]} if git[2] else {})
    if address.startswith("file:") or ":" not in address:
        return {
            "path": os.path.normpath(Path(local_path(address) or address, source.get("subdirectory", "")))
        }
    return source | {"url": address if source else url}


def _listed_in(path: Path, text: str, table: Table) -> list[tuple[str, str]]:
    """Return the location and text of each of a TOML table's `dependencies`."""

    def location(word: str) -> str:
        start = max(text.find("dependencies"), 0)
        line = text.count("\n", 0, max(text.find(word, start), start)) + 1
        return f"{path}:{line}"

    listed = table.get("dependencies", [])
    if not isinstance(listed, list) or not all(isinstance(each, str) for each in listed):
        raise StepsInvalid(f'{location("")}: dependencies must be an array of strings, such as ["pydantic"]')
    return [(location(each), each) for each in listed]


def _requirement_lines(path: Path, settings: list[Declaration]) -> Iterator[tuple[str, str]]:
    """Yield the location and text of each requirement in a requirements.txt, and add its options to `settings`."""
    table: Table = {}
    settings.append(Declaration(path, table))
    for number, line in _logical_lines(_read_text(path)):
        text = _COMMENT_OR_HASH.sub("", line).strip()
        option, written = found.groups() if (found := _OPTION.fullmatch(text)) else ("", text)
        value = with_variables(written)  # An index retains its variables, which differ between developers.
        match _LONG_OPTIONS.get(option, option):
            case "--requirement" | "--constraint" if any(
                (path.parent / value).resolve() == each.file.resolve() for each in settings
            ):
                pass
            case "--requirement":
                yield from _requirement_lines(path.parent / value, settings)
            case "--constraint":
                lines = [each for _, each in _requirement_lines(path.parent / value, settings)]
                table.setdefault("constraint-dependencies", []).extend(lines)
            case "--index-url":
                table.setdefault("index", []).append({"url": written, "default": True})
            case "--extra-index-url":
                table.setdefault("index", []).append({"url": written})
            case "--find-links":
                table.setdefault("find-links", []).append(written)
            case "--no-index":
                table["no-index"] = True
            case "--prefer-binary" | "--only-binary":
                pass  # Libraries from an index are always wheels.
            case "" | "--editable":
                yield from [(f"{path}:{number}", _named(value, settings[0].file.parent))] if value else ()
            case _:
                raise StepsInvalid(
                    f"{path}:{number}: {option} is not supported here; put uv's setting in a uv.toml"
                )


def _logical_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield each line with its number. A backslash continues a line, except in a comment."""
    number = 1
    for line in re.findall(r"(?:[^#\n]*\\\n)*.*\n", f"{text}\n"):
        yield number, line.replace("\\\n", "")
        number += line.count("\n")


def _search_pypi_last(indexes: Sequence[Table]) -> None:
    """Make PyPI the default index if it is listed. uv would search an extra index before a private `--index-url`."""
    if public := [each for each in indexes if with_variables(each["url"]).startswith("https://pypi.org/")]:
        for each in indexes:
            each["default"] = each is public[0]


def _named(text: str, folder: Path) -> str:
    """Add the name to a requirement that is only a path or a URL, if its project, file name or `#egg=` has one."""
    if not (found := re.fullmatch(r"((?:\.|[\w+-]*:?/)[^;\[]*?|[^\s@]+\.whl)(\[.*\])?\s*(;.*)?", text)):
        return text
    place, extras, marker = found.groups("")
    if name := re.search(r"egg=([\w.-]+)", place) or re.search(r"([\w.]+)-[^/]*\.whl", place):
        return f"{name[1]}{extras} @ {place} {marker}"
    file = (local_path(place) or folder / place) / "pyproject.toml"
    project = table_at(read_toml(file), "project") if os.path.isfile(file) else {}
    return f"{project['name']}{extras} @ {place} {marker}" if "name" in project else text


def _read_text(path: Path) -> str:
    try:
        return decode_text(read_file(path))
    except SourceInvalid as error:
        raise StepsInvalid(f"{path}: {error.message}") from None
