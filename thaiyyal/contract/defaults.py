"""Copies the mutable defaults of a function, so that its calls do not share them."""

from __future__ import annotations

import contextlib
import copy
from collections import deque
from collections.abc import Callable, Mapping
from functools import cache
from typing import Any

from thaiyyal.contract.conversion.comparison import fields_of
from thaiyyal.contract.lazy_names import signature_of


def with_fresh_defaults(function: Callable[..., Any], arguments: dict[str, Any]) -> dict[str, Any]:
    """Return the arguments, with a copy of each mutable default that they omit."""
    if not (defaults := _mutable_defaults(function)):
        return arguments
    return {name: copy.deepcopy(each) for name, each in defaults.items() if name not in arguments} | arguments


@cache
def _mutable_defaults(function: Callable[..., Any]) -> Mapping[str, Any]:
    """Return the collections and records. Any other object may be a sentinel or a client, whose identity matters."""
    found = {}
    for name, parameter in signature_of(function).parameters.items():
        default = parameter.default
        if isinstance(default, list | dict | frozendict | set | tuple | deque | bytearray) or fields_of(
            default
        ):
            with contextlib.suppress(TypeError, copy.Error):
                if (copied := copy.deepcopy(default)) is not default and copied == default:
                    found[name] = copied
    return found
