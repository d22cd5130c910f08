"""What users of Thaiyyal Node import: a client, and step types of their own. Imports nothing above itself.

`client.py` talks to a node (`Client`, and `SyncClient` for programs without asyncio); `step_types.py` has the decorator
and says how a function's parameters are filled; `files.py` has files, which both take and give. `contract/` has
what step packages use besides: connections and triggers.
"""

from __future__ import annotations

import sys
from importlib import import_module
from typing import TYPE_CHECKING, Any

from thaiyyal import _aliases
from thaiyyal.contract.connections import Connection, ConnectionFailed
from thaiyyal.contract.fields import Code, Secret
from thaiyyal.contract.triggers import Event, Progress, TriggerContext, trigger
from thaiyyal.files import File
from thaiyyal.step_types import StepContext, StepFailed, StepTypeError, step_type

if TYPE_CHECKING:
    from thaiyyal.client import (
        ApiError,
        Client,
        ExecutionFailed,
        GraphQLAnswer,
        GraphQLError,
        NotDone,
        NotRecorded,
        Start,
        SyncClient,
        Unreachable,
        WaitsForAgreement,
        WaitTimeout,
        WhenHeld,
    )

__all__ = [
    "ApiError",
    "Client",
    "Code",
    "Connection",
    "ConnectionFailed",
    "Event",
    "ExecutionFailed",
    "File",
    "GraphQLAnswer",
    "GraphQLError",
    "NotDone",
    "NotRecorded",
    "Progress",
    "Secret",
    "Start",
    "StepContext",
    "StepFailed",
    "StepTypeError",
    "SyncClient",
    "TriggerContext",
    "Unreachable",
    "WaitTimeout",
    "WaitsForAgreement",
    "WhenHeld",
    "step_type",
    "trigger",
]

_LAZY_CLIENT_NAMES = {
    "ApiError",
    "Client",
    "ExecutionFailed",
    "GraphQLAnswer",
    "GraphQLError",
    "NotDone",
    "NotRecorded",
    "Start",
    "SyncClient",
    "Unreachable",
    "WaitTimeout",
    "WaitsForAgreement",
    "WhenHeld",
}

sys.meta_path.append(_aliases.AliasImporter())


def __getattr__(name: str) -> Any:
    """The client is imported when it is first used: a runner that only loads step types does without aiohttp."""
    if name in _LAZY_CLIENT_NAMES:
        from thaiyyal import client

        return getattr(client, name)
    if name in _aliases.MOVED:
        return import_module(f"thaiyyal.{name}")
    raise AttributeError(f"module 'thaiyyal' has no attribute {name!r}")
