"""Messages between the leader and a job process: the job, its data requests and its outcome.

The leader responds to each data request with a `SerializedError`, or with a `JobDataResponse` followed by its pieces.
"""

from __future__ import annotations

from typing import Any

from msgspec import Raw, Struct

from node.errors.serialization import SerializedError
from node.language.packages.descriptions import PackageDescription
from node.language.steps.base import StepParameters
from node.values.classified_format import KeyScope
from node.values.encryption import TenantKeys


class JobRequest(Struct, frozen=True):
    """A job, identified by the module and name of its class. For `until`, see `RecordingJobPool.compute`."""

    module: str
    kind: str
    job: Raw
    until: int | None


class JobDataResponse[T](Struct, frozen=True, array_like=True, tag=0):
    """The requested data. Data too large for one message follows in `pieces` further messages."""

    what: T
    pieces: int = 0


class TimelineStamp(Struct, frozen=True):
    """A timeline's cache key: equal stamps mean equal timelines. Only `progress` changes as an execution runs."""

    recording: int  # 0 if no recording is stored
    plan: bytes
    key_rows: tuple[bytes, ...]
    checksum: int | None  # Covers an ended execution's record, which may be re-encrypted. None while it runs.
    progress: tuple[int, int]  # number of moves and of journal entries


class SourceRequest(Struct, frozen=True, tag=True):
    """Requests a `SourceHeader` and its parts. The response is None if the cached timeline `has` is still valid.

    With `may_lag`, it counts as valid even if the execution has progressed. With `for_timeline`, the process sends
    `TimelineComputed` afterwards.
    """

    id: str
    has: TimelineStamp | None
    may_lag: bool
    for_timeline: bool = True


class SourceHeader(Struct, frozen=True):
    """A `RecordingSource` without its parts."""

    stamp: TimelineStamp
    record: bytes
    control: bytes
    payload: bytes


class LanguageRequest(Struct, frozen=True, tag=True):
    """Requests the `LanguageEnvironment`, including those of the pinned packages that are installed."""

    pins: tuple[str, ...]


class LanguageEnvironment(Struct, frozen=True):
    """The settings, step types and packages that definitions are compiled with.

    `own` holds the effect and parameters of each of the node's Python steps.
    """

    settings: dict[str, Any]
    own: dict[str, tuple[str, StepParameters | None]]
    packages: list[PackageDescription]


class JobKeysRequest(Struct, frozen=True, tag=True):
    """Requests the `JobKeys`."""


class JobKeys(Struct, frozen=True):
    """The keys of the job's tenant, if it has any. `of_classes` decrypts nothing without the key parts of a lock."""

    of_data: TenantKeys | None = None
    of_classes: bytes | None = None

    def __repr__(self) -> str:
        return "JobKeys()"


class JobUnlockRequest(Struct, frozen=True, tag=True):
    """Requests `ReleasedKeys` for these locks on behalf of the job's caller."""

    locks: list[KeyScope]


class JobPayloadRequest(Struct, frozen=True, tag=True):
    """Requests a payload. The response is None, followed by `JobPayloadChunk` messages."""

    hash: bytes
    size: int


class JobPayloadChunk(Struct, frozen=True, array_like=True):
    """One chunk of a payload."""

    data: bytes


class TimelineComputed(Struct, frozen=True, tag=True):
    """Reports that the timeline of the most recently sent source is complete."""

    exact_until: int | None


class JobFinished(Struct, frozen=True, tag=True):
    """The outcome of a job: its encoded result or a failure.

    `kept` lists the executions whose timelines the process has cached. `fault` is the traceback of an internal error.
    """

    answer: bytes
    failure: SerializedError | None
    masked: list[str]
    kept: list[str]
    fault: str = ""


DataRequest = SourceRequest | LanguageRequest | JobKeysRequest | JobUnlockRequest | JobPayloadRequest
FromProcess = DataRequest | TimelineComputed | JobFinished
