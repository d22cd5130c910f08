"""Between a process that replays and its starter: a `Setup` and its `Ready`, then questions, each with one answer."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

import msgspec
from msgspec import Struct

from node.features.debugging.replay.change import ReplayChange
from node.features.debugging.replay.verdicts import ReplayVerdict

if TYPE_CHECKING:
    from node.coordinator.replay.source import RecordingSource

Isolation = Literal["namespace", "audit_hook"]
"""With a network namespace there is the hook, too."""

STATUS_BYTES: Final = 8192


class ReplayRunnerSetup(Struct, frozen=True, kw_only=True):
    """What a process is started with."""

    modules: tuple[str, ...] = ()
    """With step types; the starter's folder is looked into first."""
    own: tuple[str, ...] = ()
    """Modules of ours for a `Call`, imported while the user's folder cannot hide them."""


class ReplayRunnerReady(Struct, frozen=True):
    """`problem`: why the modules cannot be used; the process then ends."""

    isolation: Isolation
    problem: str = ""


class DefinitionCheckRequest(Struct, frozen=True, tag=True):
    """Gives `Checked`."""

    workflow: bytes


class DefinitionCheckResult(Struct, frozen=True):
    """`error` is "" for a definition that may load: step types that only a cluster knows are taken on trust."""

    workflow_id: str
    error: str = ""
    problems: tuple[tuple[str, str], ...] = ()  # path, message


class ReplayJob(Struct, frozen=True, tag=True, kw_only=True):
    """Gives `Done`."""

    bundle: bytes  # packed
    change: ReplayChange | None  # None: that of the job before
    only_for: str = ""  # `change.workflow` stands for this workflow, and for no other
    with_sources: bool = False


class ReplayJobResult(Struct, frozen=True, kw_only=True):
    """What has come of a bundle, whatever has happened to the process."""

    verdict: ReplayVerdict
    changed: tuple[str, ...] = ()
    """The workflows of the bundle that the change has a definition for; "" is `Change.workflow`."""
    masked: tuple[str, ...] = ()
    has_placeholders: bool = msgspec.field(default=False, name="has_stand_ins")
    encoded_sources: bytes = b""
    is_last: bool = False  # of this process

    @property
    def sources(self) -> dict[str, RecordingSource]:
        """The replay's own recording, if it was asked for and the replay has come to an end."""
        from node.coordinator.replay.source import RecordingSource  # half of the coordinator

        return msgspec.msgpack.decode(self.encoded_sources or b"\x80", type=dict[str, RecordingSource])


class FunctionCallRequest(Struct, frozen=True, tag=True):
    """Gives `Called`. `function`: `module:name` of our own, such as a debugger's, which gets `argument` and the user's
    step types."""

    function: str
    argument: bytes


class FunctionCallResult(Struct, frozen=True):
    """What the function has returned."""

    result: bytes


class ReplayRunnerStatus(Struct):
    """Where a process is. It lies in memory that the starter reads when the process says nothing any more."""

    root: str = ""  # the execution of the bundle
    workflow_id: str = ""
    version: int | None = None
    execution: str = ""  # that, or a child: whose function runs
    step: str = ""
    path: tuple[int, ...] = ()
    tried: str = ""  # the effect that it was denied
