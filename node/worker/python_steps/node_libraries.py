"""Hides the node's libraries from the package in a runner, so that each can have its own version of a library.

`sys.path` and `sys.modules` belong to the package. The node's modules are set aside, and their import statements are
resolved among themselves. They return to `sys.modules` only while one of them imports a further module.
"""

from __future__ import annotations

import builtins
import os
import pkgutil
import site
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from importlib import import_module
from importlib.machinery import PathFinder
from importlib.util import resolve_name
from types import ModuleType
from typing import Any, Final

from node.language.v2 import formats
from thaiyyal.host import spawned_main

_SHARED: Final = frozenset({"__main__", "thaiyyal", *sys.stdlib_module_names})
_PROVIDED: Final = ("msgspec", "tzdata")  # A package that lacks these gets the node's.
_PATH_VARIABLES: Final = ("PYTHONPATH", "THAIYYAL_PACKAGES", "THAIYYAL_PYTHONPATH", "VIRTUAL_ENV")
_import: Final = builtins.__import__


class NodeLibraries:
    """The node's modules in a runner whose package is in `folder`. Creating this object hides them.

    With `are_shared`, only the libraries that the package replaces are hidden, because `--load` modules need the rest.
    """

    def __init__(self, folder: str, *, are_shared: bool) -> None:
        import_module("tzdata")
        vars(sys.modules["__main__"]).update(__spec__=None, __file__=spawned_main.__file__)
        sys.dont_write_bytecode = True
        for variable in () if are_shared else _PATH_VARIABLES:
            os.environ.pop(variable, None)
        root = os.path.dirname(os.path.dirname(os.__file__))
        standard = [
            each for each in sys.path if each.startswith(f"{root}/python") and "-packages" not in each
        ]
        self._node_path = [each for each in sys.path if each not in standard]
        sys.path[:] = standard
        site.addsitedir(folder)
        self._package_path = sys.path[len(standard) :]
        sys.path += self._node_path if are_shared else []
        self._are_shared = are_shared
        self._is_hidden = cache(self._must_hide)
        self._lock, self._thread = threading.RLock(), 0
        self._modules = self._swap({})
        builtins.__import__ = self._import

    def preload(self) -> None:
        """Import the node's optional code now if the package replaces a library. Later, a step could see the swap."""
        names = {each.name for each in pkgutil.iter_modules(self._package_path)} - {"typing_extensions"}
        if not any(map(self._is_hidden, names)):
            return
        with self._visible():
            formats.preload()
            for name in (
                "node.worker.http_steps.client",
                "node.language.steps.schema_validation",
                "openpyxl",
            ):
                with suppress(ImportError):
                    import_module(name)
            import_module("node.worker.python_steps.certificates").use_cryptography_once()

    def _must_hide(self, name: str) -> bool:
        if name in _SHARED or PathFinder.find_spec(name, self._node_path) is None:
            return False
        is_replaced = PathFinder.find_spec(name, self._package_path) is not None
        return is_replaced or not (self._are_shared or name in _PROVIDED)

    def _swap(self, modules: dict[str, ModuleType]) -> dict[str, ModuleType]:
        """Replace the modules that have hidden names, and return them. msgspec looks up the node's own submodules."""
        old = {
            name: each for name, each in sys.modules.copy().items() if self._is_hidden(name.partition(".")[0])
        }
        for name in old.keys() - modules.keys():
            paths = (
                f"{each}/{name.replace('.', '/')}{end}" for each in self._package_path for end in ("", ".py")
            )
            if not name.startswith("node.") or any(map(os.path.exists, paths)):
                del sys.modules[name]
        sys.modules.update(modules)
        return old

    @contextmanager
    def _visible(self) -> Iterator[None]:
        with self._lock:
            path, theirs, self._thread = sys.path, self._swap(self._modules), threading.get_ident()
            sys.path = [each for each in path if each not in self._package_path] + self._node_path + path
            try:
                yield
            finally:
                sys.path, self._modules, self._thread = path, self._swap(theirs), 0

    def _import(
        self, name: str, globals: Any = None, locals: Any = None, fromlist: Any = (), level: int = 0
    ) -> Any:
        importer = globals.get("__name__") if type(globals) is dict else None
        module = sys.modules[importer] if importer == "__main__" else self._modules.get(importer or "")
        if module is None or vars(module) is not globals or self._thread == threading.get_ident():
            return _import(name, globals, locals, fromlist, level)
        full = resolve_name("." * level + name, globals.get("__package__"))
        if not self._is_hidden(top := full.partition(".")[0]):
            return _import(name, globals, locals, fromlist, level)
        if full not in self._modules or not all(
            hasattr(self._modules[full], each) for each in fromlist or ()
        ):
            with self._visible():
                _import(name, globals, locals, fromlist, level)
        if fromlist == []:  # Native code is importing, and takes the result from `sys.modules`.
            sys.modules.setdefault(full, self._modules[full])
        return self._modules[full if fromlist else top]
