"""What a configuration of `launch` comes to: the bundle, its replay, and the stops of that."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from cli.bundle_files import NoBundle, bundle_bytes
from cli.dap import documents
from cli.dap.arguments import Launch, listed
from cli.dap.documents import Document
from cli.dap.editor import Editor, Refused, path_of
from cli.dap.looking import Look, Overlay, edits_of
from cli.dap.moving import Tour
from cli.dap.stops import Order, Stop, stops_of
from cli.replay.wishes import Tried, answers_of
from node.bundles.bundle import ALL_VALUES, Bundle
from node.bundles.file import unpacked
from node.bundles.invalid import BundleInvalid
from node.bundles.reading import ReadingOfBundle
from node.replaying.change import Change, Override
from node.replaying.runners.messages import Setup
from node.replaying.runners.runner import Runner, RunnerFailed
from node.replaying.verdicts import Verdict
from thaiyyal.client import Client

replay_s_max: Final = 600.0
"""Of one replay; then its process is killed."""
printed_chars_max: Final = 1_000_000
"""That the functions of one process may print to the editor's console; the rest is dropped."""


@dataclass(frozen=True)
class Replay:
    """`verdict` is None where the recording itself is stepped along."""

    reading: ReadingOfBundle
    tour: Tour
    overlay: Overlay
    verdict: Verdict | None

    @property
    def stepped(self) -> Bundle:
        """With the recording that has these stops."""
        return replace(self.reading.bundle, sources=dict(self.reading.sources))

    def look(self, stop: Stop, until: Order | None = None) -> Look:
        """See Look."""
        return Look(self.reading, self.tour, self.overlay, stop, until)

    def workflow_of(self, execution: str) -> str:
        """Its id."""
        return self.reading.timeline(execution).record.workflow_id


class Replays:
    """Of one configuration, as its files are when it is opened. Owns the process that replays."""

    def __init__(self, editor: Editor, config: Launch, packed: bytes, bundle: Bundle) -> None:
        """Raises Refused, click.ClickException."""
        self.config = config
        self.bundle = bundle
        self.file: tuple[Path, Document] | None = None
        if config.workflow is not None:
            path = path_of(config.workflow)
            self.file = path, documents.of_file(editor, path)
        self._editor, self._packed = editor, packed
        self._change = Change(
            workflow=None if self.file is None else self.file[1].source.json.encode(),
            answers=answers_of(config.answers),
        )
        self._runner: Runner | None = None
        self.isolation = ""

    async def replay(self, overrides: Sequence[Override] = ()) -> Replay:
        """Raises Refused, and errors of node/errors.py."""
        if self.bundle.has_stand_ins:
            return self._toured(ReadingOfBundle(self.bundle), Overlay(), None)
        try:
            runner = await self._started()
        except RunnerFailed as error:
            raise Refused(str(error)) from None
        change = replace(self._change, overrides=tuple(overrides))
        done = await runner.replay(self._packed, change, with_sources=True, timeout_s=replay_s_max)
        if not done.encoded_sources:
            verdict = done.verdict
            why = verdict.why or "; ".join(f"{each.step} {each.text}" for each in verdict.differences)
            raise Refused(f"execution {self.bundle.id} cannot be replayed: {why}")
        overlay = Overlay(change.overrides, edits_of(self.bundle, done.verdict.renamed))
        return self._toured(ReadingOfBundle(self.bundle, done.sources), overlay, done.verdict)

    def close(self) -> None:
        """Ends the process."""
        if self._runner is not None:
            self._runner.kill()

    def _toured(self, reading: ReadingOfBundle, overlay: Overlay, verdict: Verdict | None) -> Replay:
        return Replay(reading, Tour(stops_of(reading, self.bundle.id)), overlay, verdict)

    async def _started(self) -> Runner:
        if self._runner is None or not self._runner.is_alive:
            setup = Setup(modules=tuple(listed(self.config.load)))
            self._runner = await Runner.start(setup, on_output=printed_by(self._editor))
            self.isolation = self._runner.isolation
            if (
                self.file is not None
                and (checked := await self._runner.check(self._change.workflow or b"")).error
            ):
                raise Tried(str(self.file[0]), self.file[1].source).refusal(checked)
        return self._runner


async def taken(config: Launch, connect: Callable[[], Client]) -> tuple[bytes, Bundle]:
    """The bundle of a configuration, packed and not. Raises Refused, and what the client and the file raise."""
    if bool(config.execution) == bool(config.bundle):
        raise Refused("launch: give either `execution`, the id of one in a cluster, or `bundle`, a file")
    if config.bundle:
        paths = [path_of(each) for each in (config.bundle, *listed(config.identity))]
        for path in paths:
            documents.must_be_file(path)
        packed = bundle_bytes(str(paths[0]), [str(path) for path in paths[1:]])
    else:
        async with connect() as client:
            packed = await client.bundle((config.execution or "").strip(), values=[ALL_VALUES])
    try:
        return packed, unpacked(packed)
    except BundleInvalid as error:
        raise NoBundle(config.bundle or f"execution {config.execution}", error.message) from None


def printed_by(editor: Editor) -> Callable[[str], None]:
    """For what one process prints."""
    left = printed_chars_max

    def show(text: str) -> None:
        nonlocal left
        if left > 0:
            editor.print(text[:left])
            left -= len(text)
            if left <= 0:
                editor.say(f"\nmore than {printed_chars_max} characters are printed: the rest is left out")

    return show
