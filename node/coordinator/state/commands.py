"""What changes the replicated state: commands, and the batches of them that are entries of the log.

    class PutNote(Command, frozen=True, tag=200):
        feature_level = 4
        tenant: str
        name: str
        text: Value

        def apply(self, at: Moment) -> Note: ...
        def told(self) -> Told: return Told("putNote", self.name)

A Raft command is one `Batch`, or one `Part` of a batch too large for an entry. Whatever a replica could not compute
alike (time, chance, ids, compiled plans) is in the command. Tags and field order are the format on disk and on the
wire: never reused, new fields go to the end with defaults. A command that a replica cannot read stops it, and a field
that it does not know is lost to it: neither is proposed before all members speak the feature level that brings it
(levels.py).
"""

from __future__ import annotations

from typing import Any, ClassVar, Final, Generic, NamedTuple, TypeVar

import msgspec
from msgspec import Struct

from node.caller import LoggedCaller


class AuditDescription(NamedTuple):
    """What the audit log says of a command: the operation of the API that leads to it, and on what. Nothing of a value,
    an input or a reason that somebody typed."""

    action: str
    target: str
    about: str = ""
    of_cluster: bool = False
    receipt: str = ""


class Command(Struct, frozen=True, array_like=True):
    """One change. `apply` is deterministic: it uses the state, the moment and the command, and nothing else."""

    feature_level: ClassVar[int] = 1
    """The feature level that brings it: refused until every member speaks it."""

    def apply(self, at: Any) -> object:
        """Change the state, and answer. Raises Refusal before anything has changed, when it does not fit (any more)."""
        raise NotImplementedError

    def audit_description(self) -> AuditDescription | None:
        """Its line in the audit log, when somebody asked for it and it took effect."""
        raise NotImplementedError


class InternalCommand(Command, frozen=True):
    """The cluster's own work, or a step on the way to a command that is recorded: no line."""

    def audit_description(self) -> None:
        """Nothing."""


C = TypeVar("C", bound=Command)


class Batch(Struct, Generic[C], frozen=True, array_like=True, tag=1):
    """Commands of one moment, applied in order, each with one answer."""

    now: float  # cluster time of the proposer
    chance: float  # in [0, 1): the source of jitter in this batch
    token: int  # the proposer's mark, by which it finds its waiting clients again
    commands: list[C]
    callers: list[tuple[int, LoggedCaller]] = []  # place of a command, and for whom it is: see run/audit.py


class BatchPart(Struct, frozen=True, array_like=True, tag=2, gc=False):
    """A piece of an encoded Batch. Parts of one token come in order; the last one makes the batch take effect."""

    token: int
    index: int
    total: int
    chunk: bytes


_encoder: Final = msgspec.msgpack.Encoder()


def encode(entry: Batch[Any] | BatchPart) -> bytes:
    """Bytes of one Raft command. `Schema.decode` reads them."""
    return _encoder.encode(entry)
