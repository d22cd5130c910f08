"""A workflow definition that remembers the values that planning derives from it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from cli.workflows.diff_and_merge import with_packages
from node.language.versions.difference import Tree
from node.language.versions.layout import as_json


class WorkflowTree:
    """Wraps a `tree` that is never modified. `dev` reuses this object for as long as its file is unchanged."""

    __slots__ = ("_derived", "_json", "_pinned", "tree")

    def __init__(self, tree: Tree) -> None:
        self.tree = tree
        self._json = ""
        self._derived: dict[Callable[[Tree], Any], Any] = {}
        self._pinned: WorkflowTree | None = None

    @property
    def json(self) -> str:
        if not self._json:
            is_pinned = len(self.tree) > 1 and self._pins() is not None
            self._json = (
                f'{{"packages": {as_json(self.tree["packages"])}, {self.json_without_packages[1:]}'
                if is_pinned
                else as_json(self.tree)
            )
        return self._json

    @property
    def json_without_packages(self) -> str:
        return self.derive(as_json)

    def derive[T](self, function: Callable[[Tree], T]) -> T:
        """Return the function's result for the tree without `packages`, which is computed once for any pins.

        Pass a pure module-level function, and do not modify the result.
        """
        if function not in self._derived:
            self._derived[function] = function(
                {k: value for k, value in self.tree.items() if k != "packages"}
            )
        result: T = self._derived[function]
        return result

    def with_packages(self, versions: Tree) -> WorkflowTree:
        """Return the definition with these package versions. Only the most recent result is remembered."""
        pins = list(versions.items())
        if self._pins() == pins:
            return self
        if self._pinned is None or self._pinned._pins() != pins:
            self._pinned = WorkflowTree(with_packages(self.tree, versions))
            self._pinned._derived = self._derived
        return self._pinned

    def _pins(self) -> list[tuple[str, Any]] | None:
        """Return the entries of `packages`, if that is the first key, as in a registered definition."""
        key, versions = next(iter(self.tree.items()), ("", None))
        return list(versions.items()) if key == "packages" and isinstance(versions, dict) else None
