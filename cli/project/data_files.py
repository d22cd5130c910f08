"""Adds the data files that Python code reads to its package.

data_paths.py finds the paths that the code uses, this module finds their files, and data_rules.py filters them.
"""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Callable, Iterator, Sequence
from itertools import takewhile
from pathlib import Path
from typing import Final

from cli.common.files import value_bytes_max
from cli.project.data_paths import ANY, ANY_FOLDERS, DataPaths, find_data_paths
from cli.project.data_rules import IGNORE_FILE, LISTED, SECRET, TEMPORARY, DataRules
from cli.project.python_files import SourceFiles, StepsInvalid, read_file

data_files_max: Final = 10_000
"""The number of data files in a package."""
_SEARCHED_MAX: Final = 100_000
_FROM_CURRENT_FOLDER: Final = (
    "the code looks for it in the current directory, which differs on a node; "
    "start its path at Path(__file__).parent"
)
_ADVICE: Final = (
    f"list the files that the code does not need in {IGNORE_FILE}, or read them from a storage service"
)


class DataFiles:
    """Collects data files into `sources`. Methods raise `StepsInvalid`.

    `is_definition` recognizes the files that belong to the project in another role. A wildcard does not match them.
    """

    def __init__(
        self, sources: SourceFiles, is_definition: Callable[[Path], bool] = lambda path: False
    ) -> None:
        self.rules = DataRules(sources.root)
        self._sources = sources
        self._root = sources.root
        self._is_definition = is_definition
        self._count = self._searched = 0

    def add_used(self) -> None:
        """Add the files that the code in `sources` uses."""
        sources, done = self._sources, set[str]()
        while True:
            paths, modules = find_data_paths(sources.contents), sources.count_modules()
            for pattern in sorted(paths.patterns - done):
                self._add_matches(pattern, paths)
            done |= paths.patterns
            if sources.count_modules() == modules:  # A Python file that was added can use further files.
                break
        for name in sorted(paths.from_current_folder - sources.contents.keys()):
            if not name.startswith(("/", ".")) and os.path.exists(self._root / name):
                sources.left_out.setdefault(name, _FROM_CURRENT_FOLDER)

    def add(self, name: str) -> str:
        """Add a file, or return why it is left out."""
        sources, path = self._sources, self._root / name
        if name in sources.contents:
            return ""
        sources.watched.update((self._root / IGNORE_FILE, self._root / ".gitignore"))
        if reason := self.rules.objection(name):
            return reason
        if path.suffix == ".py":
            sources.add([path])
            return ""
        self._count += 1
        if self._count > data_files_max:
            raise StepsInvalid(
                f"{path.parent}: the code has more than {data_files_max} data files; {_ADVICE}"
            )
        if os.path.isfile(path) and sources.size + (size := path.stat().st_size) > value_bytes_max:
            sizes = {each: len(content) for each, content in sources.contents.items()} | {name: size}
            largest = max(sizes, key=sizes.__getitem__)
            raise StepsInvalid(
                f"{self._root / largest}: the code and its data files are larger than {value_bytes_max >> 20} MiB, "
                f"and this file has {sizes[largest]} bytes; {_ADVICE}"
            )
        if self.rules.holds_key(name, content := read_file(path)):
            return SECRET
        sources.store(name, content)
        return ""

    def _add_matches(self, pattern: str, paths: DataPaths) -> None:
        sources, parts = self._sources, [] if pattern == "." else pattern.split("/")
        if parts[:1] == [".."]:
            if ANY not in pattern and os.path.isfile(self._root / pattern):
                sources.left_out[pattern] = f"it is outside {os.path.abspath(self._root)}"
            return
        if self._is_too_wide(parts):
            # Only the files that the code names somewhere are taken, as in `load("plans.json")`.
            first = parts[0] if parts[:1] != [ANY_FOLDERS] and parts else ANY
            names = {first.replace(ANY, text) for text in paths.literals} if first != ANY else paths.literals
            found = ("/".join([name, *parts[1:]]) for name in names if "\x00" not in name)
            for each in sorted(map(posixpath.normpath, found)):
                is_below = not each.startswith(("/", "../", ANY, ANY_FOLDERS))
                folder, _, rest = each.partition("/")
                is_in_folder = rest and not {ANY, ANY_FOLDERS} & set(folder)  # such as f"data/{name}.csv"
                is_found = (
                    os.path.isdir(self._root / folder) if is_in_folder else os.path.isfile(self._root / each)
                )
                if is_below and is_found and not each.endswith(".py"):
                    self._add_matches(each, DataPaths())
            return
        for name in self._matches("", parts):
            is_named = name == pattern
            if not is_named and name.endswith(".py") and not self._selects_python(name, pattern):
                continue
            if is_named or not self._is_definition(self._root / name):
                sources.used.add(name)
                self._note(name, self.add(name), is_named)
        if not pattern.endswith(".py"):
            fixed = takewhile(lambda part: ANY not in part and ANY_FOLDERS not in part, parts)
            sources.watched.add(self._root.joinpath(*fixed))

    def _is_too_wide(self, parts: Sequence[str]) -> bool:
        """Return whether a pattern could match files in the root folder that have nothing to do with the code."""
        if not parts or not parts[0].strip(f"{ANY}."):
            return True
        is_home = os.path.realpath(self._root) == os.path.realpath(os.path.expanduser("~"))
        if parts[0] == ANY_FOLDERS:
            return is_home or not parts[-1].strip(f"{ANY}{ANY_FOLDERS}.")
        return is_home and parts[0].startswith(ANY)

    def _selects_python(self, name: str, pattern: str) -> bool:
        """Return whether a wildcard is meant for Python files, such as plugins, and not for other workflows."""
        return pattern.endswith(".py") and posixpath.dirname(name) not in ("", "workflows")

    def _note(self, name: str, reason: str, is_named: bool) -> None:
        if reason and (is_named or reason not in (LISTED, TEMPORARY)):
            self._sources.left_out[name] = reason

    def _matches(self, name: str, parts: Sequence[str]) -> Iterator[str]:
        """Yield the files at `parts` below the file or folder `name`. A folder stands for all its files."""
        path = self._root / name
        if not os.path.isdir(path):
            yield from [name] if not parts and os.path.isfile(path) else ()
            return
        first, rest = (parts[0], parts[1:]) if parts else (ANY, ())
        if ANY not in first and first != ANY_FOLDERS:
            yield from self._matches(posixpath.join(name, first), rest)
            return
        if reason := name and self.rules.objection(f"{name}/"):
            self._note(f"{name}/", reason, False)
            return
        if any(os.path.samefile(path, self._root / above) for above in Path(name).parents):  # a symlink cycle
            return
        if first == ANY_FOLDERS:
            yield from self._matches(name, rest)
        for child in self._children(path):
            if first == ANY_FOLDERS:
                yield from self._matches(posixpath.join(name, child), parts)
            elif _fits(child, first):
                yield from self._matches(posixpath.join(name, child), rest)

    def _children(self, folder: Path) -> list[str]:
        try:
            names = sorted(os.listdir(folder))
        except OSError as error:
            raise StepsInvalid(f"{folder}: {error.strerror}") from None
        self._sources.watched.add(folder)
        self._searched += len(names)
        if self._searched > _SEARCHED_MAX:
            raise StepsInvalid(f"{folder}: the code uses folders with over {_SEARCHED_MAX} files; {_ADVICE}")
        return names


def _fits(name: str, pattern: str) -> bool:
    pieces = re.split(f"[{ANY}{ANY_FOLDERS}]+", pattern)
    return bool(re.fullmatch(".*".join(map(re.escape, pieces)), name, re.DOTALL))
