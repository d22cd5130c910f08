"""Finds the paths that Python code builds from `__file__` or gives to `importlib.resources`, without running the code.

Importing the code would show only the files that it reads at import, and not those that a step reads later. So each
expression is evaluated to the strings that it can have. A name has the values of all its assignments, in any scope.
"""

from __future__ import annotations

import ast
import posixpath
import re
import warnings
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import chain, islice, product
from typing import Final, NamedTuple

ANY: Final = "\x01"
"""Stands for the part of a file name that is known only at run time."""
ANY_FOLDERS: Final = "\x02"
"""Stands for any number of nested folders, like `**` in a glob."""

_ROOT: Final = "\x00"
_VALUES_MAX: Final = 256
_MAY_READ: Final = re.compile(
    rb"__file__|__path__|resources|pkgutil|PackageLoader|FileSystemLoader|open\(|\.read_"
)
_SAME_PATH: Final = frozenset(
    {"resolve", "absolute", "abspath", "realpath", "normpath", "str", "fspath", "as_posix", "as_file"}
)
_JOINS: Final = frozenset({"Path", "PurePath", "PosixPath", "PurePosixPath", "join", "joinpath"})
_RESOURCE_READER: Final = re.compile(
    r"importlib[._]resources\.(files|path|(read|open)_(text|binary))|pkgutil\.get_data|jinja2\.[\w.]*PackageLoader"
    r"|pkg_resources\.resource_(filename|string|stream)"
)
_OS_CONSTANTS: Final = {"os.pardir": "..", "os.path.pardir": "..", "os.sep": "/", "os.path.sep": "/"}
_PLACEHOLDER: Final = re.compile(r"%s|\{\}")
_NOT_IN_FILE_NAMES: Final = re.compile("[\x00\ud800-\udfff]")
_NO_READ: Final = re.compile(r"sys\.path\.\w+|.*\.(write_text|write_bytes|mkdir|makedirs|touch|unlink)")

_Values = frozenset[str]
_UNKNOWN: Final = frozenset([ANY])


class DataPaths(NamedTuple):
    """The paths that code uses, relative to its import root, and the strings in it that could be names of files.

    `from_current_folder` has the relative paths that the code reads, which a node cannot find.
    """

    patterns: frozenset[str] = frozenset()
    literals: frozenset[str] = frozenset()
    from_current_folder: frozenset[str] = frozenset()


def find_data_paths(files: Mapping[str, bytes]) -> DataPaths:
    """Return the paths that the Python files among `files` use. A path can contain `ANY` and `ANY_FOLDERS`."""
    sources = {name: content for name, content in files.items() if name.endswith(".py")}
    if not any(map(_MAY_READ.search, sources.values())):
        return DataPaths()
    modules: list[_Module] = []
    for name, content in sources.items():
        # Errors are reported when the file is imported.
        with suppress(SyntaxError, ValueError, RecursionError, MemoryError), warnings.catch_warnings():
            warnings.simplefilter("ignore")
            modules.append(_Module(name, ast.parse(content), modules))
    used: set[str] = set()
    read = {name for module in modules for name in module.names_read}
    for module in modules:
        module.release_settings(read)
        for statement in module.tree.body:
            with suppress(RecursionError):
                used.update(module.paths_used_in(statement))
    used.update(path for module in modules for path in module.resource_packages)
    return DataPaths(
        frozenset(posixpath.normpath(f".{path[1:]}") for path in used if re.fullmatch(".(/[^\x00]*)?", path)),
        frozenset(text for module in modules for text in module.literals),
        frozenset(posixpath.normpath(path) for module in modules for path in module.from_current_folder),
    )


class _Module:
    """Evaluates the expressions of one file. A path below the import root starts with `_ROOT`."""

    def __init__(self, name: str, tree: ast.Module, modules: list[_Module]) -> None:
        self.tree = tree
        self.literals: set[str] = set()
        self.names_read: set[str] = set()
        self.from_current_folder: set[str] = set()
        self._settings: list[tuple[str, ast.expr]] = []  # assignments to attributes of objects and classes
        self.resource_packages: set[str] = set()  # their __init__.py, which the code need not import
        self._file = f"{_ROOT}/{name}"
        self._modules = modules
        self._assigned: dict[str, list[ast.expr]] = defaultdict(list)  # also attributes and return values
        self._imported: dict[str, str] = {}  # the dotted name behind each imported name
        self._variable: set[str] = set()  # parameters, loop variables and the like
        self._known: dict[ast.expr, _Values] = {}
        targets, in_classes = set(), set[ast.AST]()
        for node in ast.walk(tree):
            if isinstance(node, ast.Assign | ast.AnnAssign) and node.value:
                for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
                    targets.add(target)
                    self._assigned[_last_name(target)].append(node.value)
                    if isinstance(target, ast.Attribute) or node in in_classes:
                        self._settings.append((_last_name(target), node.value))
            elif isinstance(node, ast.ClassDef):
                in_classes.update(node.body)
            elif isinstance(node, ast.Name | ast.Attribute) and isinstance(node.ctx, ast.Load):
                self.names_read.add(_last_name(node))
            elif isinstance(node, ast.FunctionDef):
                returns = (each.value for each in ast.walk(node) if isinstance(each, ast.Return))
                self._assigned[f"{node.name}()"] += filter(None, returns)
            elif isinstance(node, ast.Import):
                self._imported |= {each.asname: each.name for each in node.names if each.asname}
            elif isinstance(node, ast.ImportFrom):
                base = "." * node.level + (f"{node.module}." if node.module else "")
                self._imported |= {each.asname or each.name: base + each.name for each in node.names}
            elif isinstance(node, ast.arg):
                self._variable.add(node.arg)
            elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store) and node not in targets:
                self._variable.add(node.id)
            elif isinstance(node, ast.Constant) and isinstance(node.value, str) and len(node.value) < 256:
                self.literals.add(node.value)
        self._assigned.pop("", None)
        self._stored = {value for values in self._assigned.values() for value in values}

    def release_settings(self, names_read: set[str]) -> None:
        """Count a path as used if no code reads its attribute, because then a library does."""
        self._stored -= {value for name, value in self._settings if name not in names_read}

    def paths_used_in(self, node: ast.AST) -> Iterator[str]:
        """Yield the complete paths in `node`. A path that is only assigned or returned counts where it is used."""
        children: Iterable[ast.AST] = ast.iter_child_nodes(node)
        if isinstance(node, ast.If) and ast.unparse(node.test) == "__name__ == '__main__'":
            children = node.orelse
        elif isinstance(getattr(node, "ctx", None), ast.Store):
            return
        elif isinstance(node, ast.expr) and (paths := _paths(self._values(node))):
            is_read = isinstance(node, ast.Call) and _RESOURCE_READER.fullmatch(self._dotted(node.func))
            yield from paths if node not in self._stored or (is_read and len(_operands(node)) > 1) else ()
            children = [each for each in _operands(node) if not _paths(self._values(each))]
        elif isinstance(node, ast.Call) and _NO_READ.fullmatch(self._dotted(node.func)):
            children = node.args if _last_name(node.func).startswith("write") else ()
        elif isinstance(node, ast.Call | ast.BinOp | ast.JoinedStr):
            self._note_relative_paths(node)
        for child in children:
            yield from self.paths_used_in(child)

    def _note_relative_paths(self, node: ast.expr) -> None:
        """Record the paths without a known start. A helper function may join them to the root."""
        self.literals.update(each.removeprefix(f"{ANY}/") for each in self._values(node))
        if not isinstance(node, ast.Call):
            return
        if node.args[1:] and all(isinstance(each, ast.Constant) for each in node.args):
            self.literals.update(self._joined("/", node.args))
        name, operands = _last_name(node.func), node.args
        if name in ("glob", "iglob") and operands:
            self.literals.update(map(_as_pattern, self._values(operands[0])))
        if isinstance(node.func, ast.Attribute) and self._values(node.func.value) != _UNKNOWN:
            operands = [node.func.value, *operands]
        modes = [*operands[1:2], *(each.value for each in node.keywords if each.arg == "mode")]
        is_opened = name == "open" and not any(
            set(mode) & set("wax") for each in modes for mode in self._values(each)
        )
        if operands and (is_opened or name == "FileSystemLoader" or name.startswith("read_")):
            self.from_current_folder.update(each for each in self._values(operands[0]) if each[:1] != _ROOT)

    def _values(self, node: ast.expr) -> _Values:
        if node not in self._known:
            self._known[node] = _UNKNOWN  # A name can be assigned from itself.
            self._known[node] = frozenset(sorted(self._evaluate(node))[:_VALUES_MAX]) or _UNKNOWN
        return self._known[node]

    def _evaluate(self, node: ast.expr) -> Iterable[str]:
        match node:
            case ast.Constant(str(text)) if not _NOT_IN_FILE_NAMES.search(text):
                return [text]
            case ast.Name("__file__"):
                return [self._file]
            case ast.Subscript(ast.Name("__path__")):
                return [posixpath.dirname(self._file)]
            case ast.Name(name):
                return self._lookup(name).union(_paths(self._lookup(name, "()")))  # a callback
            case ast.Attribute() if self._dotted(node) in _OS_CONSTANTS:
                return [_OS_CONSTANTS[self._dotted(node)]]
            case ast.Subscript(ast.Call(function, [path]), ast.Constant(0)) if (
                _last_name(function) == "split"
            ):
                return map(_parent, self._values(path))
            case ast.Subscript(ast.Call(function, [path]), ast.Constant(0)) if (
                _last_name(function) == "splitext"
            ):
                return [posixpath.splitext(each)[0] for each in self._values(path)]
            case ast.BinOp(ast.Constant(str(text)), ast.Mod(), right):
                return self._formatted(text, right.elts if isinstance(right, ast.Tuple) else [right])
            case ast.Call(ast.Attribute(ast.Constant(str(text)), "format"), arguments):
                return self._formatted(text, arguments)
            case ast.Attribute(value, "parent"):
                return map(_parent, self._values(value))
            case ast.Attribute(value, "__file__"):
                return [f"{folder}/__init__.py" for folder in self._package_folders(value)]
            case ast.Attribute(_, name):
                return sorted(self._lookup_attribute(name))
            case ast.Subscript(ast.Attribute(value, "parents"), ast.Constant(int(number))) if number < 100:
                return [_parent(each, number + 1) for each in self._values(value)]
            case ast.BinOp(left, ast.Div(), right):
                return self._joined("/", [left, right])
            case ast.BinOp(left, ast.Add(), right):
                return self._joined("", [left, right])
            case ast.JoinedStr(parts):
                return self._joined("", parts)
            case ast.FormattedValue(value):
                return self._values(value)
            case ast.IfExp() | ast.BoolOp():
                return [each for choice in _operands(node) for each in self._values(choice)]
            case ast.Call():
                return self._call(node)
        return ()

    def _call(self, node: ast.Call) -> Iterable[str]:
        function, arguments = self._dotted(node.func), node.args
        name = function.rpartition(".")[2]
        if _RESOURCE_READER.fullmatch(function):
            folders = self._package_folders(arguments[0] if arguments else ast.Name("__package__"))
            self.resource_packages.update(f"{folder}/__init__.py" for folder in folders)
            default = ["templates" * (name == "PackageLoader")]
            inside = self._values(arguments[1]) if arguments[1:] else default
            return [f"{folder}/{each}".rstrip("/") for folder in folders for each in inside]
        if isinstance(node.func, ast.Attribute) and _paths(self._values(node.func.value)):
            arguments = [node.func.value, *arguments]
        if name in _JOINS or (name in _SAME_PATH and len(arguments) == 1):
            return self._joined("/", arguments) if arguments else ()
        match name, arguments:
            case "dirname", [path]:
                return map(_parent, self._values(path))
            case "with_name", [path, new]:
                return self._joined("/../", [path, new])
            case "with_suffix", [path, new]:
                pairs = product(self._values(path), self._values(new))
                return [posixpath.splitext(each)[0] + suffix for each, suffix in pairs]
            case "glob" | "iglob" | "rglob", [_, *_]:
                globs = self._joined("/**/" if name == "rglob" else "/", arguments)
                return map(_as_pattern, globs)
            case "replace", [path, ast.Constant(str(old)), ast.Constant(str(new))] if (
                old and _ROOT not in old + new
            ):
                return [each.replace(old, new) for each in self._values(path)]
        is_name = isinstance(node.func, ast.Name)
        returned = (
            self._lookup(_last_name(node.func), "()") if is_name else self._lookup_attribute(f"{name}()")
        )
        # A helper that returns a path with an unknown end usually takes that end from its arguments.
        folders = [
            each.removesuffix(ANY) for each in _paths(returned) if node.args and each.endswith(f"/{ANY}")
        ]
        return [*returned, *(each + end for each in folders for end in self._joined("/", node.args))]

    def _formatted(self, text: str, arguments: list[ast.expr]) -> list[str]:
        pieces = [ast.Constant(each) for each in _PLACEHOLDER.split(text)]
        if len(pieces) != len(arguments) + 1:
            return []
        return self._joined("", [*chain.from_iterable(zip(pieces, arguments, strict=False)), pieces[-1]])

    def _joined(self, separator: str, parts: Iterable[ast.expr]) -> list[str]:
        choices = [sorted(self._values(part)) for part in parts]
        joined = map(separator.join, islice(product(*choices), _VALUES_MAX))
        return [each[each.rfind(_ROOT) :] if each.startswith(_ROOT) else each for each in joined]

    def _lookup(self, name: str, call: str = "") -> _Values:
        found = self._own_values(name + call) | (_UNKNOWN if name in self._variable else set())
        if name in self._imported:
            module, _, original = self._imported[name].rpartition(".")
            ending = f"/{module.rpartition('.')[2]}.py"
            named = [each for each in self._modules if each._file.endswith(ending)]
            return found | _values_in(named, original + call) or _values_in(self._modules, original + call)
        return found or (self._lookup_attribute(name + call) if "*" in self._imported else _UNKNOWN)

    def _lookup_attribute(self, name: str) -> _Values:
        """Return the paths that an attribute of an unknown object can have."""
        names = {name, f"{name.removesuffix('()')}()"}  # It may be a property.
        return _UNKNOWN.union(
            *(_paths(self._own_values(each)) or _paths(_values_in(self._modules, each)) for each in names)
        )

    def _own_values(self, name: str) -> _Values:
        return frozenset(each for value in self._assigned.get(name, ()) for each in self._values(value))

    def _package_folders(self, anchor: ast.expr) -> list[str]:
        """Return the folders that an argument such as `"shared.data"`, `shared` or `__package__` can stand for."""
        dotted = self._dotted(anchor)
        if dotted in ("__package__", "__name__", "__spec__.parent", "__spec__.name"):
            return [posixpath.dirname(self._file)]
        found = []
        for name in self._values(anchor) - _UNKNOWN or [dotted]:
            relative = name.lstrip(".")
            base = _parent(self._file, len(name) - len(relative)) if name != relative else _ROOT
            path = f"{base}/{relative.replace('.', '/')}"
            is_module = any(each._file == f"{path}.py" for each in self._modules)
            found += [posixpath.dirname(path) if is_module else path] if relative else []
        return found

    def _dotted(self, node: ast.expr) -> str:
        """Return a dotted name, with its imported first part replaced by the original name."""
        if isinstance(node, ast.Attribute):
            return f"{self._dotted(node.value) or '_'}.{node.attr}"
        return self._imported.get(node.id, node.id) if isinstance(node, ast.Name) else ""


def _values_in(modules: Iterable[_Module], name: str) -> _Values:
    return frozenset(each for module in modules for each in module._own_values(name))


def _paths(values: Iterable[str]) -> list[str]:
    return [each for each in values if each.startswith(_ROOT)]


def _as_pattern(glob: str) -> str:
    return re.sub(r"[*?]|\[.+?\]", ANY, glob.replace("**/", f"{ANY_FOLDERS}/"))


def _parent(path: str, levels: int = 1) -> str:
    return path + "/.." * levels if path.startswith(_ROOT) else ANY


def _last_name(node: ast.expr) -> str:
    return node.id if isinstance(node, ast.Name) else node.attr if isinstance(node, ast.Attribute) else ""


def _operands(node: ast.expr) -> list[ast.expr]:
    """Return the expressions that a value is made of."""
    if isinstance(node, ast.IfExp):
        return [node.body, node.orelse]
    if isinstance(node, ast.Call):
        return node.args
    if isinstance(node, ast.Attribute | ast.Subscript):
        return []
    return [each for each in ast.iter_child_nodes(node) if isinstance(each, ast.expr)]
