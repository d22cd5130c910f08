"""Declares sub-APIs, such as `client.audit`. Each is imported on first use, so that programs start quickly."""

from __future__ import annotations

from functools import cached_property
from importlib import import_module
from typing import Any, Final

LAZY_NAMES: Final = dict.fromkeys(
    ("Evaluation", "ExecutionSnapshot", "ValueLineage", "Seq", "EvaluationScope"), "api.debugging.time_travel"
)
"""Maps each name that is imported on first use to its module in `thaiyyal`. Declaring a sub-API adds its class."""


def load(name: str) -> Any:
    """Import and return one of `LAZY_NAMES`."""
    return getattr(import_module(f"thaiyyal.{LAZY_NAMES[name]}"), name)


def sub_api(module: str, name: str) -> cached_property[Any]:
    """Declare a sub-API of `Client` by the name of its class, which is imported on first use."""
    LAZY_NAMES[name] = f"api.{module}"
    return cached_property(lambda client: load(name)(client._connection))


def sync_sub_api(module: str, name: str, wrapped: str) -> cached_property[Any]:
    """Declare a blocking sub-API that wraps the attribute `wrapped` of the async object."""
    LAZY_NAMES[name] = f"_blocking.{module}"
    return cached_property(lambda client: load(name)(getattr(client._calls, wrapped), client._wait))
