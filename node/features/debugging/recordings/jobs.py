"""Base types for jobs that read recordings. A job runs in a subprocess, never on the node's event loop.

class CountTurns(RecordingJob[int], frozen=True):
    def execute(self, reader: RecordingReader) -> int:
        return len(reader.timeline(self.id).turns)
"""

from __future__ import annotations

from typing import Any, ClassVar, Protocol, get_args

from msgspec import Struct

from node.features.debugging.recordings.timeline import Timeline
from node.language.plan import Plan
from node.language.values import Value


class RecordingReader(Protocol):
    """Gives one job access to recordings. Calls may block on the node, and raise errors from `node.errors`."""

    masked: set[str]
    """The masks that `decrypt` has returned so far, such as `[payment]`."""

    def timeline(self, id: str) -> Timeline:
        """Return the fully computed timeline of an execution.

        `id` is the job's execution, or another that the caller may read, such as a child or parent. Without a
        recording, the timeline's `last` is 0. Raises `NotFound` or `Forbidden`.
        """

    def plan(self, payload: bytes) -> Plan:
        """Compile a definition. Only its expressions and pure built-in steps are ever run."""

    def decrypt(self, encoded: bytes) -> Value:
        """Return a value as the caller may see it: decrypted, and with its payloads loaded.

        Classified data that the caller may not see is replaced by a mask string. Nothing derived from the result may be
        cached for another job.
        """

    def decrypt_text(self, text: str) -> str:
        """Return an error message as the caller may see it, like `decrypt`."""

    def mask_all_classified(self) -> None:
        """Mask all classified data, regardless of the caller's permissions. Call this before decrypting anything."""

    def encrypt(self, value: Value) -> bytes:
        """Encode a computed value for the response. It is encrypted in transit if the job read any encrypted value."""


class RecordingJob[A](Struct, frozen=True, tag=True, tag_field="job"):
    """A computation on the recording of one execution.

    Values in the result are encoded, and encrypted as they are in storage. Their field types declare this
    (node/values/fields.py).
    """

    is_bulk: ClassVar[bool] = False
    """Whether programs submit this job by the thousand. Bulk jobs share one process, so interactive jobs
    get the rest.
    """
    advice: ClassVar[str] = ""
    """The hint shown when the job exceeds a limit. It replaces the default hint to request a smaller part
    of a value.
    """
    needs_credentials: ClassVar[bool] = False
    """Whether `decrypt` returns credentials to any caller. The job's result must then contain no decrypted value."""
    id: str

    def execute(self, reader: RecordingReader) -> A:
        """Compute the result. Raises errors from `node.errors`."""
        raise NotImplementedError


def job_result_type(kind: type[RecordingJob[Any]]) -> Any:
    """Return the result type that a job class declares."""
    [answer] = get_args(kind.__orig_bases__[0])  # type: ignore[attr-defined]
    return answer
