"""Reads the parts of users' code that Python evaluates on demand: annotations and lazy imports.

An annotation may use a name that is defined later, or only for type checkers. `inspect.signature` raises `NameError`
for it, whereas these functions return a `ForwardRef` in its place.
"""

import annotationlib
import contextlib
import inspect
from annotationlib import Format
from collections.abc import Callable
from types import LazyImportType
from typing import Any


def signature_of(function: Callable[..., Any]) -> inspect.Signature:
    """Return the signature of a function or a class."""
    return inspect.signature(function, annotation_format=Format.FORWARDREF)


def annotations_of(owner: Any) -> dict[str, Any]:
    """Return the annotations of a function, or those of a class without its bases."""
    return annotationlib.get_annotations(owner, format=Format.FORWARDREF)


def deferred_part(owner: Any, name: str) -> Any:
    """Return the `value` of a type alias, or the `bound` or `default` of a type variable."""
    evaluate = getattr(owner, f"evaluate_{name}", None)
    if evaluate is None:  # `typing_extensions` evaluates them at once.
        return getattr(owner, f"__{name}__")
    return annotationlib.call_evaluate_function(evaluate, Format.FORWARDREF, owner=owner)


def global_value(names: dict[str, Any], name: str) -> Any:
    """Return a global of a module, or None. A lazy import runs now, and its placeholder is returned if it fails."""
    if type(names.get(name)) is LazyImportType:
        with contextlib.suppress(Exception):
            names[name] = names[name].resolve()
    return names.get(name)
