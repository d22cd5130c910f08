"""Between the leader and a process that answers jobs: a job, what that wants on the way, and how it ends.

Each want is answered by a `Given`, which the pieces that it counts follow, or by a `Failure`.
"""

from __future__ import annotations

from typing import Any, Generic, TypeVar

from msgspec import Raw, Struct

from node.failure import SerializedError
from node.language.packages.descriptions import PackageDescription
from node.language.steps.base import StepParameters
from node.values.classified_format import KeyScope
from node.values.encryption import TenantKeys

T = TypeVar("T")


class JobRequest(Struct, frozen=True):
    """A job, by the module and the name of its class. `until`: see `Replays.compute`."""

    module: str
    kind: str
    job: Raw
    until: int | None


class JobDataResponse(Struct, Generic[T], frozen=True, array_like=True, tag=0):
    """`pieces`: how many messages follow that are too big to be one."""

    what: T
    pieces: int = 0


class TimelineStamp(Struct, frozen=True):
    """Equal stamps, equal timelines. Only `progress` changes while an execution goes on."""

    recording: int  # 0: none is kept
    plan: bytes
    key_rows: tuple[bytes, ...]
    checksum: int | None  # of an ended one's record, which may be sealed anew; None: it lives
    progress: tuple[int, int]  # its moves, and the entries of its journal


class SourceRequest(Struct, frozen=True, tag=True):
    """Gives a `Head` and its parts; None if that which it has will do. `may_lag`: also if the execution has gone on.
    `for_timeline`: a `Computed` follows."""

    id: str
    has: TimelineStamp | None
    may_lag: bool
    for_timeline: bool = True


class SourceHeader(Struct, frozen=True):
    """A `Source` without its parts."""

    stamp: TimelineStamp
    record: bytes
    control: bytes
    payload: bytes


class LanguageRequest(Struct, frozen=True, tag=True):
    """Gives `Language`, with those of these packages that are there."""

    pins: tuple[str, ...]


class LanguageEnvironment(Struct, frozen=True):
    """What definitions are compiled by. `own`: the effect and the parameters of each Python step of the node."""

    settings: dict[str, Any]
    own: dict[str, tuple[str, StepParameters | None]]
    packages: list[PackageDescription]


class JobKeysRequest(Struct, frozen=True, tag=True):
    """Gives `Keys`."""


class JobKeys(Struct, frozen=True):
    """Of the job's tenant, as far as it has them. That of classes opens nothing without the parts of a lock."""

    of_data: TenantKeys | None = None
    of_classes: bytes | None = None

    def __repr__(self) -> str:
        return "Keys()"


class JobUnlockRequest(Struct, frozen=True, tag=True):
    """Gives `Unlocked`, for whoever has asked for the job."""

    locks: list[KeyScope]


class JobPayloadRequest(Struct, frozen=True, tag=True):
    """Gives None, and its chunks as `Chunk`s."""

    hash: bytes
    size: int


class JobPayloadChunk(Struct, frozen=True, array_like=True):
    """Of a payload."""

    data: bytes


class JobProcessReady(Struct, frozen=True, tag=True):
    """The process has started."""


class TimelineComputed(Struct, frozen=True, tag=True):
    """The timeline of the source that was given last is computed."""

    exact_until: int | None


class JobFinished(Struct, frozen=True, tag=True):
    """With its encoded answer, or a failure. `kept`: the executions whose timelines the process has. `fault`: where
    our own code has failed."""

    answer: bytes
    failure: SerializedError | None
    masked: list[str]
    kept: list[str]
    fault: str = ""


DataRequest = SourceRequest | LanguageRequest | JobKeysRequest | JobUnlockRequest | JobPayloadRequest
FromProcess = DataRequest | TimelineComputed | JobFinished
