"""Reads Python files without running them, to find their workflows and the local modules that they import."""

from __future__ import annotations

import ast
import os
import re
import sys
import warnings
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Final

from cli.common import exits
from cli.common.files import read_bytes, value_bytes_max
from node.language.loading.source import SourceInvalid, decode_text

_WORKFLOW_DECORATOR: Final = re.compile(
    rb"^[ \t]*@(\w+\.)*workflow\b|^from thaiyyal\b.*\bworkflow as \w", re.MULTILINE
)
_ALWAYS_AVAILABLE: Final = sys.stdlib_module_names | {"thaiyyal"}


class StepsInvalid(Exception):
    """Python code cannot be read or imported. Each of the `args` is one problem, with its file and line."""


class SourceFiles:
    """Collects the files of a package. `contents` has them by their path below `root`, such as `steps/orders.py`.

    `imports_libraries` says whether any file imports a module that is neither local nor always available.
    `lazy_modules` names the local modules that are imported with `lazy import`. They may declare steps or workflows.
    data_files.py fills the rest: `used` names the data files that the code uses, `left_out` says why some are not in
    the package, and `watched` has the other paths whose change can add or remove one.
    """

    def __init__(self, root: Path) -> None:
        self.root = root
        self.contents: dict[str, bytes] = {}
        self.imports_libraries = False
        self.lazy_modules: set[str] = set()
        self.size = 0
        self.used: set[str] = set()
        self.left_out: dict[str, str] = {}
        self.watched: set[Path] = set()

    def add(self, paths: Sequence[Path]) -> None:
        """Add Python files, and all local modules that they import, directly or not. Raises `StepsInvalid`."""
        waiting = list(paths)
        for path in waiting:  # The list grows during the loop.
            name = path.relative_to(self.root).as_posix()
            if name in self.contents:
                continue
            self.store(name, content := read_file(path))
            package = PurePosixPath(name).parent.parts
            waiting += self._files_of(package)
            for module, is_lazy in _imported_modules(package, content):
                if module[0] not in _ALWAYS_AVAILABLE:
                    waiting += (found := self._files_of(module))
                    self.imports_libraries |= not found
                    self.lazy_modules.update(module_name(self.root, each) for each in found if is_lazy)

    def store(self, name: str, content: bytes) -> None:
        """Add one file. Raises `StepsInvalid` if the package becomes too large."""
        self.contents[name] = content
        self.size += len(content)
        if self.size > value_bytes_max:
            text = f"the code and its data files are larger than {value_bytes_max >> 20} MiB"
            raise StepsInvalid(f"{self.root / name}: {text}; read large data from a storage service")

    def count_modules(self) -> int:
        return sum(name.endswith(".py") for name in self.contents)

    def _files_of(self, module: Sequence[str]) -> list[Path]:
        """Return the local files that Python runs to import a module."""
        found = []
        for size in range(1, len(module) + 1):
            base = self.root.joinpath(*module[:size])
            found += [each for each in (base / "__init__.py", Path(f"{base}.py")) if os.path.isfile(each)][:1]
        return found


def read_file(path: Path) -> bytes:
    """Read a file. Python source gets LF endings and no byte-order mark, so that saving it on Windows is no change."""
    try:
        content = read_bytes(str(path), value_bytes_max)
    except exits.Stop as error:
        raise StepsInvalid(error.message) from None
    if path.suffix != ".py":
        return content
    try:
        return decode_text(content).encode()
    except SourceInvalid as error:
        if b"\0" in content:  # Python cannot import UTF-16.
            raise StepsInvalid(f"{path}: {error.message}") from None
        # The file may declare another encoding. Otherwise, importing it fails.
        return content.replace(b"\r\n", b"\n")


def declares_workflows(path: Path) -> bool:
    """Return whether a Python file uses `@workflow`. The file may have syntax errors. Raises `StepsInvalid`."""
    return path.suffix == ".py" and bool(_WORKFLOW_DECORATOR.search(read_file(path)))


def module_name(root: Path, path: Path) -> str:
    """Return the name under which a file is imported from `root`. Raises `StepsInvalid` if it has none."""
    parts = path.relative_to(root).with_suffix("").parts
    if wrong := [part for part in parts if not part.isidentifier()]:
        rule = "a Python module name has only letters, digits and underscores"
        raise StepsInvalid(f"{path}:1: rename {wrong[0]}, because {rule}")
    if parts[0] in _ALWAYS_AVAILABLE:
        raise StepsInvalid(f"{path}:1: rename {parts[0]}, because Python already has a module of that name")
    return ".".join(parts).removesuffix(".__init__")


def missing_local_module(root: Path, files: Mapping[str, bytes], folder: str) -> Path | None:
    """Return the first file that `files` import from a folder of Python code below `root`, and that does not exist."""
    if not any((root / folder).rglob("*.py")):  # The name is that of a library.
        return None
    for name, content in files.items():
        imports = _imported_modules(PurePosixPath(name).parent.parts, content) if name.endswith(".py") else ()
        for module, _ in imports:
            paths = (root.joinpath(*module[:size]) for size in range(2, len(module) + 1))
            path = next((each for each in paths if not each.is_dir()), None) if module[0] == folder else None
            if path is not None and not path.with_suffix(".py").exists():
                return path.with_suffix(".py")
    return None


def _imported_modules(package: Sequence[str], content: bytes) -> Iterator[tuple[Sequence[str], bool]]:
    """Yield the parts of each dotted name that a file of `package` imports, and whether the import may be lazy.

    The last part need not be a module.
    """
    tree = ast.Module([], [])
    with suppress(SyntaxError, ValueError, RecursionError, MemoryError), warnings.catch_warnings():
        warnings.simplefilter("ignore")
        tree = ast.parse(content)  # Errors are reported when the file is imported.
    listed = tree.body if b"__lazy_modules__" in content else []
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            names = [each.name.split(".") for each in node.names]
        elif isinstance(node, ast.ImportFrom):
            base = package[: max(len(package) + 1 - node.level, 0)] if node.level else ()
            names = [[*base, *filter(None, (node.module or "").split(".")), each.name] for each in node.names]
        else:
            continue
        yield from ((each, bool(node.is_lazy) or node in listed) for each in names)
