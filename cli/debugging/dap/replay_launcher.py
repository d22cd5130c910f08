"""Turns a `launch` configuration into a bundle, its replay and the replay's stops."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from cli.debugging.bundle_files import BundleOpenError, bundle_bytes
from cli.debugging.dap import documents
from cli.debugging.dap.arguments import LaunchArguments, as_list
from cli.debugging.dap.documents import WorkflowDocument
from cli.debugging.dap.editor import DapRequestError, EditorConnection, path_of
from cli.debugging.dap.navigation import StopNavigator
from cli.debugging.dap.stop_inspector import ReplayOverlay, StopInspector, edits_of
from cli.debugging.dap.stops import DebugStop, StopOrder, stops_of
from cli.debugging.replay.options import ChangedWorkflowFile, parse_mock_responses
from node.features.debugging.bundles.format.bundle import ALL_VALUES, DebugBundle
from node.features.debugging.bundles.format.errors import BundleInvalid
from node.features.debugging.bundles.format.file import unpack_bundle
from node.features.debugging.bundles.format.reader import BundleRecordingReader
from node.features.debugging.replay.change import ReplayChange, ValueOverride
from node.features.debugging.replay.runners.messages import ReplayRunnerSetup
from node.features.debugging.replay.runners.runner import ReplayRunner, RunnerFailed
from node.features.debugging.replay.verdicts import ReplayVerdict
from thaiyyal.client import Client

replay_s_max: Final = 600.0
"""The time limit of one replay, after which its process is killed."""
printed_chars_max: Final = 1_000_000
"""How much the functions of one process may print to the editor's console. The rest is dropped."""


@dataclass(frozen=True)
class DebuggedReplay:
    """A replay to step through. `verdict` is None if the original recording is used without replaying."""

    reader: BundleRecordingReader
    navigator: StopNavigator
    overlay: ReplayOverlay
    verdict: ReplayVerdict | None

    @property
    def stepped_bundle(self) -> DebugBundle:
        """The bundle, with the recording that these stops belong to."""
        return replace(self.reader.bundle, sources=dict(self.reader.sources))

    def inspector(self, stop: DebugStop, until: StopOrder | None = None) -> StopInspector:
        """Return a `StopInspector` for a stop."""
        return StopInspector(self.reader, self.navigator, self.overlay, stop, until)

    def workflow_of(self, execution: str) -> str:
        """Return the workflow ID of an execution."""
        return self.reader.timeline(execution).record.workflow_id


class ReplayLauncher:
    """Replays one configuration, using its files as they were when opened. Owns the replay process."""

    def __init__(
        self, editor: EditorConnection, config: LaunchArguments, packed: bytes, bundle: DebugBundle
    ) -> None:
        """Read the configuration's files. Raises `DapRequestError` or `click.ClickException`."""
        self.config = config
        self.bundle = bundle
        self.file: tuple[Path, WorkflowDocument] | None = None
        if config.workflow is not None:
            path = path_of(config.workflow)
            self.file = path, documents.from_file(editor, path)
        self._editor, self._packed = editor, packed
        self._change = ReplayChange(
            workflow=None if self.file is None else self.file[1].source.json.encode(),
            answers=parse_mock_responses(config.answers),
        )
        self._runner: ReplayRunner | None = None
        self.isolation = ""

    async def replay(self, overrides: Sequence[ValueOverride] = ()) -> DebuggedReplay:
        """Replay the bundle with these overrides. Raises `DapRequestError` or errors from `node.errors`."""
        if self.bundle.has_placeholders:
            return self._with_stops(BundleRecordingReader(self.bundle), ReplayOverlay(), None)
        try:
            runner = await self._ensure_runner()
        except RunnerFailed as error:
            raise DapRequestError(str(error)) from None
        change = replace(self._change, overrides=tuple(overrides))
        done = await runner.replay(self._packed, change, with_sources=True, timeout_s=replay_s_max)
        if not done.encoded_sources:
            verdict = done.verdict
            why = verdict.why or "; ".join(f"{each.step} {each.text}" for each in verdict.differences)
            raise DapRequestError(f"execution {self.bundle.id} cannot be replayed: {why}")
        overlay = ReplayOverlay(change.overrides, edits_of(self.bundle, done.verdict.renamed))
        return self._with_stops(BundleRecordingReader(self.bundle, done.sources), overlay, done.verdict)

    def close(self) -> None:
        """Kill the replay process."""
        if self._runner is not None:
            self._runner.kill()

    def _with_stops(
        self, reader: BundleRecordingReader, overlay: ReplayOverlay, verdict: ReplayVerdict | None
    ) -> DebuggedReplay:
        return DebuggedReplay(reader, StopNavigator(stops_of(reader, self.bundle.id)), overlay, verdict)

    async def _ensure_runner(self) -> ReplayRunner:
        if self._runner is None or not self._runner.is_alive:
            setup = ReplayRunnerSetup(modules=tuple(as_list(self.config.load)))
            self._runner = await ReplayRunner.start(setup, on_output=output_forwarder(self._editor))
            self.isolation = self._runner.isolation
            if (
                self.file is not None
                and (checked := await self._runner.check(self._change.workflow or b"")).error
            ):
                raise ChangedWorkflowFile(str(self.file[0]), self.file[1].source).validation_error(checked)
        return self._runner


async def load_bundle(config: LaunchArguments, connect: Callable[[], Client]) -> tuple[bytes, DebugBundle]:
    """Return the configured bundle, both packed and parsed. Raises `DapRequestError`, or client and file errors."""
    if bool(config.execution) == bool(config.bundle):
        raise DapRequestError("launch: set either `execution` (an id in a cluster) or `bundle` (a file)")
    if config.bundle:
        paths = [path_of(each) for each in (config.bundle, *as_list(config.identity))]
        for path in paths:
            documents.require_regular_file(path)
        packed = bundle_bytes(str(paths[0]), [str(path) for path in paths[1:]])
    else:
        async with connect() as client:
            packed = await client.debug_bundle((config.execution or "").strip(), values=[ALL_VALUES])
    try:
        return packed, unpack_bundle(packed)
    except BundleInvalid as error:
        raise BundleOpenError(config.bundle or f"execution {config.execution}", error.message) from None


def output_forwarder(editor: EditorConnection) -> Callable[[str], None]:
    """Return a callback that forwards one process's output to the editor, up to the limit."""
    left = printed_chars_max

    def show(text: str) -> None:
        nonlocal left
        if left > 0:
            editor.print(text[:left])
            left -= len(text)
            if left <= 0:
                editor.write_console(
                    f"\nmore than {printed_chars_max} characters were printed: the rest is omitted"
                )

    return show
