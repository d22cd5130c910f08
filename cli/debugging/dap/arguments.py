"""The arguments of the editor's requests. Unknown fields are ignored."""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

from msgspec import Meta, Struct

breakpoints_max: Final = 1000
"""The most breakpoints in one file."""

Count = Annotated[int, Meta(ge=0)]


class _Arguments(Struct, frozen=True, kw_only=True, rename="camel"):
    pass


class InitializeArguments(_Arguments, frozen=True):
    """The editor's capabilities and conventions."""

    lines_start_at1: bool = True
    columns_start_at1: bool = True
    path_format: str = "path"
    supports_start_debugging_request: bool = False
    supports_invalidated_event: bool = False


class LaunchArguments(_Arguments, frozen=True):
    """The launch configuration of a replay. deploy/vscode/package.json declares the same fields."""

    execution: str | None = None
    bundle: str | None = None
    identity: str | list[str] = []
    workflow: str | None = None
    load: str | list[str] = []
    answers: dict[str, Any] = {}
    node: str | list[str] | None = None
    why: str | None = None
    cwd: str | None = None
    stop_on_entry: bool = False
    just_my_code: bool = True
    no_debug: bool = False


class AttachArguments(_Arguments, frozen=True):
    """The configuration for setting breakpoints in a cluster."""

    workflow: str | None = None
    workflow_id: str | None = None
    most: Annotated[int, Meta(ge=1)] | None = None
    node: str | list[str] | None = None
    why: str | None = None
    cwd: str | None = None


class FunctionTarget(_Arguments, frozen=True):
    """The socket at which a Python function waits for its debugger, and the function's first line."""

    socket: str
    file: str
    line: int
    just_my_code: bool = True


class AttachToFunctionArguments(_Arguments, frozen=True):
    """The configuration that a replay sends to the editor to start a child session."""

    function: FunctionTarget


class RestartArguments(_Arguments, frozen=True):
    """The arguments of `restart`, with the latest configuration if the editor sends it."""

    arguments: dict[str, Any] | None = None


class DapSource(_Arguments, frozen=True):
    """A file, or a document that the adapter serves."""

    path: str | None = None
    source_reference: int = 0


class SourceBreakpoint(_Arguments, frozen=True):
    """A breakpoint at the position where the user set it."""

    line: Count
    column: Count | None = None
    condition: str | None = None


class SetBreakpointsArguments(_Arguments, frozen=True):
    """All breakpoints of one source."""

    source: DapSource
    breakpoints: Annotated[list[SourceBreakpoint], Meta(max_length=breakpoints_max)] | None = None
    lines: Annotated[list[Count], Meta(max_length=breakpoints_max)] = []

    @property
    def requested(self) -> list[SourceBreakpoint]:
        """The requested breakpoints. Older editors send only `lines`."""
        return (
            [SourceBreakpoint(line=line) for line in self.lines]
            if self.breakpoints is None
            else self.breakpoints
        )


class SetFiltersArguments(_Arguments, frozen=True):
    """The arguments of `setExceptionBreakpoints`."""

    filters: list[str] = []


class ThreadArguments(_Arguments, frozen=True):
    """The arguments of `continue`, `next` and similar requests."""

    thread_id: int


class StackTraceArguments(_Arguments, frozen=True):
    """The arguments of `stackTrace`. If `levels` is 0, all frames are returned."""

    thread_id: int
    start_frame: Count = 0
    levels: Count = 0


class FrameArguments(_Arguments, frozen=True):
    """The arguments of `scopes`."""

    frame_id: int


class VariablesArguments(_Arguments, frozen=True):
    """The arguments of `variables`. If `count` is 0, all variables are requested."""

    variables_reference: int
    filter: Literal["indexed", "named"] | None = None
    start: Count = 0
    count: Count = 0


class SetVariableArguments(_Arguments, frozen=True):
    """The arguments of `setVariable`. `value` is an expression."""

    variables_reference: int
    name: str
    value: str


class EvaluateArguments(_Arguments, frozen=True):
    """The arguments of `evaluate`. Without a frame, the latest stop is used."""

    expression: str
    frame_id: int | None = None
    context: str | None = None


class SourceArguments(_Arguments, frozen=True):
    """The arguments of `source`. Either field identifies the document."""

    source_reference: int = 0
    source: DapSource | None = None


def as_list(given: str | list[str] | None) -> list[str]:
    """Normalize a configuration field that accepts one string or a list."""
    return [given] if isinstance(given, str) else given or []
