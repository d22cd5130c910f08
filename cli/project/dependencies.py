"""Reads the libraries that Python code declares: in inline script metadata, pyproject.toml or requirements.txt."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from packaging.requirements import InvalidRequirement
from packaging.utils import canonicalize_name

from cli.project.python_files import SourceFiles, StepsInvalid, read_file
from node.features.integrations.packages.wheel_selection import PROVIDED_BY_HOST, parse_requirement
from node.language.loading.source import SourceInvalid, decode_text

DEPENDENCY_FILES: Final = ("pyproject.toml", "requirements.txt")
_INLINE_BLOCK: Final = re.compile(r"^# /// script[ \t]*\n((?:#.*\n)*?)# ///[ \t]*$", re.MULTILINE)
_INCLUDE: Final = re.compile(r"(?:-r|--requirement)[ =]*(.+)")
_COMMENT_OR_HASH: Final = re.compile(r"(^|\s)(#.*|--hash[= ]\S+|\\$)")


class Dependencies(NamedTuple):
    """The sorted requirements of some code, and the file that declares them, if there is one."""

    requirements: tuple[str, ...] = ()
    file: Path | None = None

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

    A dependency file may serve other programs too, so it is ignored if the code imports no library.
    """
    inline = {}
    for name, content in sources.contents.items():
        text, path = content.decode(errors="replace") if name.endswith(".py") else "", sources.root / name
        if block := _INLINE_BLOCK.search(text):
            toml = "\n" * text.count("\n", 0, block.start(1)) + re.sub(r"(?m)^# ?", "", block[1])
            inline[path] = _listed_in(path, toml, _parse_toml(path, toml))
    if inline:
        return _checked([each for found in inline.values() for each in found], next(iter(inline)))
    candidates = (folder / name for folder in folders for name in DEPENDENCY_FILES)
    for path in filter(Path.is_file, candidates) if sources.imports_libraries else ():
        if path.suffix == ".txt":
            return _checked(list(_requirement_lines(path, set())), path)
        text = _read_text(path)
        if isinstance(project := _parse_toml(path, text).get("project"), dict) and "dependencies" in project:
            return _checked(_listed_in(path, text, project), path)
    return Dependencies()


def _checked(declared: Sequence[tuple[str, str]], file: Path) -> Dependencies:
    """Validate pairs of a location and a requirement."""
    requirements = set()
    for location, text in declared:
        try:
            requirement = parse_requirement(text)
        except InvalidRequirement:
            requirement = None
        if (
            requirement is None or requirement.url
        ):  # The text is not quoted, because a URL may hold a password.
            raise StepsInvalid(
                f"{location}: write a dependency as NAME or NAME>=VERSION. Paths, URLs and options are not "
                "supported; set the package index in your pip or uv settings"
            )
        if canonicalize_name(requirement.name) not in (PROVIDED_BY_HOST, "thaiyyal"):
            requirements.add(str(requirement))
    return Dependencies(tuple(sorted(requirements)), file)


def _listed_in(path: Path, text: str, table: dict[str, Any]) -> list[tuple[str, str]]:
    """Return the location and text of each of a TOML table's `dependencies`."""

    def location(word: str) -> str:
        start = max(text.find("dependencies"), 0)
        line = text.count("\n", 0, max(text.find(word, start), start)) + 1
        return f"{path}:{line}"

    listed = table.get("dependencies", [])
    if not isinstance(listed, list) or not all(isinstance(each, str) for each in listed):
        raise StepsInvalid(f'{location("")}: dependencies must be an array of strings, such as ["pydantic"]')
    return [(location(each), each) for each in listed]


def _requirement_lines(path: Path, seen: set[Path]) -> Iterator[tuple[str, str]]:
    seen.add(path.resolve())
    for number, line in enumerate(_read_text(path).splitlines(), 1):
        text = _COMMENT_OR_HASH.sub("", line).strip()
        if include := _INCLUDE.fullmatch(text):
            if (other := path.parent / include[1]).resolve() not in seen:
                yield from _requirement_lines(other, seen)
        elif text:
            yield f"{path}:{number}", text


def _parse_toml(path: Path, text: str) -> dict[str, Any]:
    try:
        return tomllib.loads(text)
    except (tomllib.TOMLDecodeError, RecursionError) as error:
        line = re.search(r"at line (\d+)", str(error))
        number = line[1] if line else text.rstrip().count("\n") + 1
        raise StepsInvalid(f"{path}:{number}: invalid TOML: {str(error).partition(' (at ')[0]}") from None


def _read_text(path: Path) -> str:
    try:
        return decode_text(read_file(path))
    except SourceInvalid as error:
        raise StepsInvalid(f"{path}: {error.message}") from None
