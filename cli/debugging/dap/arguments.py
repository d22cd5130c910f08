"""What the requests of an editor have. It may send more: that is passed over."""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

from msgspec import Meta, Struct

breakpoints_max: Final = 1000
"""In one file."""

Count = Annotated[int, Meta(ge=0)]


class _Arguments(Struct, frozen=True, kw_only=True, rename="camel"):
    pass


class InitializeArguments(_Arguments, frozen=True):
    """What an editor says of itself."""

    lines_start_at1: bool = True
    columns_start_at1: bool = True
    path_format: str = "path"
    supports_start_debugging_request: bool = False
    supports_invalidated_event: bool = False


class LaunchArguments(_Arguments, frozen=True):
    """A configuration of a replay. deploy/vscode/package.json describes the same."""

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
    """A configuration of breakpoints in a cluster."""

    workflow: str | None = None
    workflow_id: str | None = None
    most: Annotated[int, Meta(ge=1)] | None = None
    node: str | list[str] | None = None
    why: str | None = None
    cwd: str | None = None


class FunctionTarget(_Arguments, frozen=True):
    """Where a Python function waits for its debugger, and its first line."""

    socket: str
    file: str
    line: int
    just_my_code: bool = True


class AttachToFunctionArguments(_Arguments, frozen=True):
    """The configuration that a replay gives the editor for a session below its own."""

    function: FunctionTarget


class RestartArguments(_Arguments, frozen=True):
    """With the configuration as it is by now, if the editor sends that."""

    arguments: dict[str, Any] | None = None


class DapSource(_Arguments, frozen=True):
    """A file, or a text that the adapter serves."""

    path: str | None = None
    source_reference: int = 0


class SourceBreakpoint(_Arguments, frozen=True):
    """A breakpoint as it was clicked."""

    line: Count
    column: Count | None = None
    condition: str | None = None


class SetBreakpointsArguments(_Arguments, frozen=True):
    """All of one source."""

    source: DapSource
    breakpoints: Annotated[list[SourceBreakpoint], Meta(max_length=breakpoints_max)] | None = None
    lines: Annotated[list[Count], Meta(max_length=breakpoints_max)] = []

    @property
    def requested(self) -> list[SourceBreakpoint]:
        """Old editors send lines only."""
        return (
            [SourceBreakpoint(line=line) for line in self.lines]
            if self.breakpoints is None
            else self.breakpoints
        )


class SetFiltersArguments(_Arguments, frozen=True):
    """Of `setExceptionBreakpoints`."""

    filters: list[str] = []


class ThreadArguments(_Arguments, frozen=True):
    """Of `continue`, `next` and their like."""

    thread_id: int


class StackTraceArguments(_Arguments, frozen=True):
    """`levels` 0: all."""

    thread_id: int
    start_frame: Count = 0
    levels: Count = 0


class FrameArguments(_Arguments, frozen=True):
    """Of `scopes`."""

    frame_id: int


class VariablesArguments(_Arguments, frozen=True):
    """`count` 0: all."""

    variables_reference: int
    filter: Literal["indexed", "named"] | None = None
    start: Count = 0
    count: Count = 0


class SetVariableArguments(_Arguments, frozen=True):
    """`value` is an expression."""

    variables_reference: int
    name: str
    value: str


class EvaluateArguments(_Arguments, frozen=True):
    """Without a frame: where it has stopped last."""

    expression: str
    frame_id: int | None = None
    context: str | None = None


class SourceArguments(_Arguments, frozen=True):
    """Either names it."""

    source_reference: int = 0
    source: DapSource | None = None


def as_list(given: str | list[str] | None) -> list[str]:
    """Where a configuration may have one, or several."""
    return [given] if isinstance(given, str) else given or []
