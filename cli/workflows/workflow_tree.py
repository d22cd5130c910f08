"""A workflow definition that remembers the values that planning derives from it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from cli.workflows.diff_and_merge import with_packages
from node.language.versions.difference import Tree
from node.language.versions.layout import as_json


class WorkflowTree:
    """Wraps a `tree` that is never modified. `dev` reuses this object for as long as its file is unchanged."""

    __slots__ = ("_derived", "_pinned", "tree")

    def __init__(self, tree: Tree) -> None:
        self.tree = tree
        self._derived: dict[Callable[[Tree], Any], Any] = {}
        self._pinned: tuple[list[tuple[str, Any]], WorkflowTree] | None = None

    @property
    def json(self) -> str:
        return self.derive(as_json)

    def derive[T](self, function: Callable[[Tree], T]) -> T:
        """Return `function(tree)`, which is computed once. Pass a pure module-level function, and do not modify
        the result.
        """
        if function not in self._derived:
            self._derived[function] = function(self.tree)
        result: T = self._derived[function]
        return result

    def with_packages(self, versions: Tree) -> WorkflowTree:
        """Return the definition with these package versions. Only the most recent result is remembered."""
        pins = list(versions.items())
        if self._pinned is None or self._pinned[0] != pins:
            self._pinned = pins, WorkflowTree(with_packages(self.tree, versions))
        return self._pinned[1]
