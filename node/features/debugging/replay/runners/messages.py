"""Messages between a replay process and its parent: a setup handshake, then requests with one response each."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

import msgspec
from msgspec import Struct

from node.features.debugging.replay.change import ReplayChange
from node.features.debugging.replay.verdicts import ReplayVerdict

if TYPE_CHECKING:
    from node.features.debugging.recordings.source import RecordingSource

Isolation = Literal["namespace", "audit_hook"]
"""How a process is isolated. `namespace` includes the audit hook."""

STATUS_BYTES: Final = 8192


class ReplayRunnerSetup(Struct, frozen=True, kw_only=True):
    """The startup configuration of a replay process."""

    modules: tuple[str, ...] = ()
    """The user's modules that define step types. The parent's working directory is searched first."""
    own: tuple[str, ...] = ()
    """Internal modules for a `FunctionCallRequest`, imported before the user's directory can shadow them."""


class ReplayRunnerReady(Struct, frozen=True):
    """The response to the setup. If `problem` is set, the modules are unusable and the process exits."""

    isolation: Isolation
    problem: str = ""


class DefinitionCheckRequest(Struct, frozen=True, tag=True):
    """Checks whether a definition loads. The response is a `DefinitionCheckResult`."""

    workflow: bytes


class DefinitionCheckResult(Struct, frozen=True):
    """The result of a check. `error` is "" if the definition may load. Cluster-only step types are assumed valid."""

    workflow_id: str
    error: str = ""
    problems: tuple[tuple[str, str], ...] = ()  # path, message


class ReplayJob(Struct, frozen=True, tag=True, kw_only=True):
    """Replays one bundle. The response is a `ReplayJobResult`."""

    bundle: bytes  # packed
    change: ReplayChange | None  # None: same as the previous job
    only_for: str = ""  # `change.workflow` replaces only this workflow
    with_sources: bool = False


class ReplayJobResult(Struct, frozen=True, kw_only=True):
    """The result for one bundle. There is one even if the process crashed."""

    verdict: ReplayVerdict
    changed: tuple[str, ...] = ()
    """The bundle's workflows that the change replaces. "" refers to `ReplayChange.workflow`."""
    masked: tuple[str, ...] = ()
    has_placeholders: bool = msgspec.field(default=False, name="has_stand_ins")
    encoded_sources: bytes = b""
    is_last: bool = False  # the process takes no more jobs

    @property
    def sources(self) -> dict[str, RecordingSource]:
        """The replay's own recordings, if they were requested and the replay finished."""
        from node.features.debugging.recordings.source import (
            RecordingSource,  # imports much of the coordinator
        )

        return msgspec.msgpack.decode(self.encoded_sources or b"\x80", type=dict[str, RecordingSource])


class FunctionCallRequest(Struct, frozen=True, tag=True):
    """Calls an internal function, such as the debugger's. The response is a `FunctionCallResult`.

    `function` is `module:name`. It receives `argument` and the user's step types.
    """

    function: str
    argument: bytes


class FunctionCallResult(Struct, frozen=True):
    """The function's return value."""

    result: bytes


class ReplayRunnerStatus(Struct):
    """The current activity of a process. It is in shared memory, which the parent reads if the process dies
    or hangs.
    """

    root: str = ""  # the execution of the bundle
    workflow_id: str = ""
    version: int | None = None
    execution: str = ""  # the execution whose function is running: the root or a child
    step: str = ""
    path: tuple[int, ...] = ()
    tried: str = ""  # the effect that was blocked
