"""Parses an Airflow file into a syntax tree, with hard-coded credentials removed."""

from __future__ import annotations

import ast
import re
import warnings
from collections.abc import Iterator
from typing import Final

from node.features.importers.converters.credentials import is_key_constant
from node.features.importers.converters.report import NotImportable

CHARS_MAX: Final = 1024 * 1024
"""The size limit of a file. A syntax tree takes a few hundred times the memory of its source."""
SNIPPET_CHARS_MAX: Final = 4000

_SECRET_NAME: Final = re.compile(
    r"(passw(or)?d|passphrase|pwd|secret|token|credentials?|authorization|(api|access|secret|private)[_-]?key)$",
    re.IGNORECASE,
)


class DagSource:
    """The parsed source of an Airflow file.

    `secrets` names the string literals that were redacted. Raises `NotImportable` if the file is too large or is not
    valid Python.
    """

    def __init__(self, text: str) -> None:
        if len(text) > CHARS_MAX:
            raise NotImportable(f"an Airflow file can be at most {CHARS_MAX >> 20} MiB: split it by DAG")
        self._lines = re.split(r"\r\n|\r|\n", text.removeprefix("\ufeff"))
        self.tree = _parse(self._lines)
        found = {value: name for name, value in _named_values(self.tree) if _is_secret(name, value)}
        names = {
            value: re.sub(r"\W", "_", name[-60:], flags=re.ASCII).upper() for value, name in found.items()
        }
        self.secrets = list(dict.fromkeys(names.values()))
        if names:
            lines = [bytearray(line.encode()) for line in self._lines]
            for value in sorted(names, key=lambda each: (each.lineno, each.col_offset), reverse=True):
                first, last = value.lineno - 1, (value.end_lineno or 0) - 1
                rest = lines[last][value.end_col_offset :]
                lines[first][value.col_offset :] = f'"[secret {names[value]}]"'.encode() + rest
                del lines[first + 1 : last + 1]
            self._lines = [line.decode() for line in lines]
            self.tree = _parse(self._lines)
        self._snippets: dict[ast.AST, str] = {}

    def snippet(self, node: ast.AST) -> str:
        """Return the start of the node's source code, without comments."""
        if node not in self._snippets:
            self._snippets[node] = ast.unparse(node)[:SNIPPET_CHARS_MAX]
        return self._snippets[node]

    def lines_of(self, node: ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef | ast.Lambda) -> list[str]:
        """Return the definition's original lines, including decorators, without the first line's indentation."""
        first = min(each.lineno for each in (node, *getattr(node, "decorator_list", ())))
        lines = self._lines[first - 1 : node.end_lineno]
        indentation = lines[0][: len(lines[0]) - len(lines[0].lstrip())]
        return [line.removeprefix(indentation) for line in lines]


def _parse(lines: list[str]) -> ast.Module:
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            return ast.parse("\n".join(lines))
    except SyntaxError as error:
        where = f"line {error.lineno}: " if error.lineno else ""
        raise NotImportable(
            f"it is not valid Python ({where}{error.msg}): fix the error, and import it again"
        ) from None
    except ValueError, MemoryError, RecursionError:
        raise NotImportable(
            "it cannot be parsed as Python: it is not text, or is nested too deeply"
        ) from None


def _is_secret(name: str, value: ast.expr) -> bool:
    if not isinstance(value, ast.Constant) or not isinstance(value.value, str):
        return False
    if is_key_constant(name, value.value):  # Its value can reach an argument that no longer shows the name.
        return True
    return bool(value.value and "{{" not in value.value and _SECRET_NAME.search(name[-60:]))


def _named_values(tree: ast.AST) -> Iterator[tuple[str, ast.expr]]:
    """Yield the name and value of each assignment, keyword argument, default and dictionary entry.

    F-strings are skipped, because source positions inside them are inexact.
    """
    waiting = [tree]
    for node in waiting:
        if not isinstance(node, ast.JoinedStr):
            waiting.extend(ast.iter_child_nodes(node))
        match node:
            case ast.keyword(str(name), value):
                yield name, value
            case ast.Assign([target, *_], value) | ast.AnnAssign(target, _, ast.expr() as value):
                yield _name_of(target), value
            case ast.Dict(keys, values):
                yield from ((_name_of(key), value) for key, value in zip(keys, values, strict=True))
            case ast.Call(args=[ast.Constant(str(name)), value]):  # a lookup with a default
                yield name, value
            case ast.arguments():
                named = zip(reversed(node.args), reversed(node.defaults), strict=False)
                pairs = (*named, *zip(node.kwonlyargs, node.kw_defaults, strict=True))
                yield from ((each.arg, default) for each, default in pairs if default)


def _name_of(node: ast.expr | None) -> str:
    match node:
        case ast.Name(name) | ast.Attribute(_, name) | ast.Constant(str(name)):
            return name
        case ast.Subscript(_, ast.Constant(str(name))):
            return name
    return ""
