"""The base classes of commands, and the batches in which commands enter the Raft log.

    class PutNote(Command, frozen=True, tag=200):
        feature_level = LEVEL_0_24
        tenant: str
        name: str
        text: Value

        def apply(self, context: ApplyContext) -> Note: ...
        def audit_description(self) -> AuditDescription:
            return AuditDescription("putNote", self.name)

A Raft entry is one `Batch`, or one `BatchPart` of a batch that is too large for an entry. It carries everything that
replicas could not compute identically: time, randomness, ids and compiled plans.

Tags and field order are the format on disk and on the wire. Never reuse them, and add new fields at the end with
defaults. A replica stops at a command that it cannot decode, and drops fields that it does not know. So neither is
proposed until all members support the feature level that introduces it (feature_levels.py).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, ClassVar, Final, NamedTuple

import msgspec
from msgspec import Struct

from node.authorization.caller import LoggedCaller
from node.schema.feature_levels import SERVED_LEVEL_MIN


class AuditDescription(NamedTuple):
    """Describes a command for the audit log: the API operation that caused it, and its target.

    It never contains a value, an input, or a reason that a user typed.
    """

    action: str
    target: str
    about: str = ""
    of_cluster: bool = False
    receipt: str = ""


TenantSource = tuple[str, str | Callable[[Any, Any], str | None]]
"""A field that leads to a command's tenant, and the kind of its value.

The field is `name`, `name.attribute`, or "" for the caller's tenant. A list is checked item by item, and a tuple stands
for its first element. The kind is one of those in node/coordinator/run/tenant_fence.py, or a function of the state and
the value.
"""


class Command(Struct, frozen=True, array_like=True):
    """A change to the replicated state.

    `apply` must be deterministic: it uses only the state, the `ApplyContext` and the command.
    """

    feature_level: ClassVar[int] = SERVED_LEVEL_MIN
    """The feature level that introduces the command. The command is rejected until every member supports it."""
    tenant_from: ClassVar[TenantSource | None] = None
    """Leads to the tenant that the command changes, unless a field `tenant`, `workflow` or `workflow_id` does."""
    is_part_of_move: ClassVar[bool] = False
    """Whether the command copies, purges or hands over a tenant, and so may change one that is not served."""

    @property
    def is_shared(self) -> bool:
        """Whether the command changes data of the whole cluster, which only the partition `default` accepts."""
        return False

    def apply(self, at: Any) -> object:
        """Change the state and return the response.

        Raises `Refusal`, before changing anything, if the command is not valid in the current state.
        """
        raise NotImplementedError

    def audit_description(self) -> AuditDescription | None:
        """Return the description to record in the audit log if a caller requested the command and it took effect."""
        raise NotImplementedError


class InternalCommand(Command, frozen=True):
    """A command that is not audited: the cluster's own work, or preparation for an audited command."""

    def audit_description(self) -> None:
        """Return None, because internal commands are not audited."""


class Batch[C: Command](Struct, frozen=True, array_like=True, tag=1):
    """Commands that share one timestamp. They are applied in order, and each produces one response."""

    now: float  # cluster time of the proposer
    chance: float  # in [0, 1): the source of jitter in this batch
    token: int  # lets the proposer find its waiting clients
    commands: list[C]
    callers: list[tuple[int, LoggedCaller]] = []  # (command index, caller); see node/coordinator/run/audit.py


class BatchPart(Struct, frozen=True, array_like=True, tag=2, gc=False):
    """A chunk of an encoded `Batch`. Parts with the same token arrive in order, and the last one applies the batch."""

    token: int
    index: int
    total: int
    chunk: bytes


_encoder: Final = msgspec.msgpack.Encoder()


def encode(entry: Batch[Any] | BatchPart) -> bytes:
    """Encode one Raft entry. `Schema.decode` is the inverse."""
    return _encoder.encode(entry)
