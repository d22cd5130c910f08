"""Reads and writes the debug bundle file: a ZIP of JSON files that every later release must open. Pure.

    versions.json           format number, release, names of the real values, language settings
    definition.json         the complete workflow
    recording.json          the stored execution with its inputs and results, its moves and its plan
    events.json             its journal
    children/1/…            `recording.json` and `events.json` of each descendant
    definitions/1.json      their workflows, and workflows from before a migration
    logs.json               step logs, if requested

`struct_json.py` and `value_json.py` define the JSON form of structs and values. Adding a field does not require a new
`FORMAT`, because older releases reject only the bundles that contain the field.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any, Final
from zlib import crc32

import msgspec
from msgspec import Meta, Struct

from node.coordinator.run.recordings.recorded_events import PriorRecord
from node.coordinator.state.executions.execution import Execution, decode_execution, encode_execution
from node.coordinator.state.executions.journal import JournalEntry
from node.coordinator.state.executions.recordings import RecordingPart, encode_recorded_events
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.state import decode_control
from node.errors import Conflict, TooLarge
from node.features.debugging.bundles.format import file_limits as limits
from node.features.debugging.bundles.format import json_text
from node.features.debugging.bundles.format.archive import VERSIONS, BundleArchive, build_zip
from node.features.debugging.bundles.format.bundle import DebugBundle
from node.features.debugging.bundles.format.errors import BundleInvalid as BundleInvalid
from node.features.debugging.bundles.format.errors import quoted
from node.features.debugging.bundles.format.expansion_check import ExpansionCounter
from node.features.debugging.bundles.format.struct_json import KIND, JsonMismatch, converter_for
from node.features.debugging.recordings.process.messages import LanguageEnvironment
from node.features.debugging.recordings.source import AnyMove, RecordingSource, decode_moves
from node.language.codec import CodecError
from node.language.messages import ControlPlan
from node.language.steps.base import Settings

FORMAT: Final = 1
_DEFINITION: Final = "definition.json"
_LOGS: Final = "logs.json"
_STEPS: Final = "about"  # lists an entry's step IDs, for human readers
_UPGRADE: Final = "upgrade to open it"

_RECORD: Final = converter_for(Execution)
_PLAN: Final = converter_for(ControlPlan)
_MOVES: Final = converter_for(list[AnyMove])
_JOURNAL: Final = converter_for(list[JournalEntry])
_decode_moves: Final = msgspec.msgpack.Decoder(list[AnyMove]).decode

Logs = dict[str, list[dict[str, Any]]]
Word = Annotated[str, Meta(max_length=1000)]
Id = Annotated[str, Meta(pattern=r"\A[0-9A-Za-z][0-9A-Za-z_.:/-]{0,199}\Z")]
"""An execution ID. It is restricted because it appears in commands that users paste."""


class BundleManifest(Struct, frozen=True, kw_only=True):
    """The content of `versions.json`.

    `feature_level` is the highest that the executions ran under. `checksums` is keyed by file name.
    """

    format: int
    release: Annotated[str, Meta(pattern=r"\A[!-~]{0,100}\Z")]
    feature_level: int
    execution: Id
    made_at: Annotated[float, Meta(ge=0, le=2**37)]
    values: tuple[Word, ...]
    masked: tuple[Word, ...]
    left_out: dict[str, str] = {}
    children: Annotated[int, Meta(ge=0)]
    language: LanguageEnvironment
    checksums: dict[str, int] = {}


class _Recording(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The content of `recording.json`. `definition` is a file name, or None if the definition was no longer stored."""

    id: Id
    definition: Word | None
    record: dict[str, Any]
    moves: list[Any]
    plan: dict[str, Any]


def pack_bundle(bundle: DebugBundle) -> bytes:
    """Return the bundle as a ZIP file.

    Raises `TooLarge` if it would be too large to open, and `Conflict` if a value is encrypted or stored externally.
    """
    try:
        return with_logs(_Packer(bundle).file(), bundle.logs)
    except CodecError as error:
        raise Conflict(f"a value of this execution cannot be put into a bundle: {error}") from None


def with_logs(data: bytes, logs: Logs) -> bytes:
    """Add logs to a file that `pack_bundle` created without them. Raises `TooLarge`."""
    return build_zip({_LOGS: json_text.format_document(logs)}, to=data) if logs else data


def unpack_bundle(data: bytes) -> DebugBundle:
    """Parse a bundle file without running or writing anything. Raises `BundleInvalid`."""
    try:
        return _Unpacker(BundleArchive(data)).bundle()
    except RecursionError:
        raise BundleInvalid("its JSON is nested too deeply") from None
    except MemoryError:
        raise BundleInvalid("there is not enough memory to open it") from None


def _folder(number: int) -> str:
    return f"children/{number}/" if number else ""


class _Packer:
    def __init__(self, bundle: DebugBundle) -> None:
        self._bundle = bundle
        self._files: dict[str, bytes] = {}
        self._checksums: dict[str, int] = {}
        self._definitions: dict[bytes, str] = {}
        self._counts = ExpansionCounter()
        self._memory = json_text.ParseMemoryBudget()

    def file(self) -> bytes:
        bundle = self._bundle
        ids = [bundle.id, *(id for id in bundle.sources if id != bundle.id)]
        for number, id in enumerate(ids):
            self._add_execution(_folder(number), id, bundle.sources[id])
        versions = BundleManifest(
            format=FORMAT,
            release=bundle.version,
            feature_level=self._counts.level,
            execution=bundle.id,
            made_at=bundle.made_at,
            values=bundle.values,
            masked=bundle.masked,
            left_out=bundle.left_out,
            children=len(ids) - 1,
            language=bundle.language,
            checksums=self._checksums,
        )
        return build_zip({VERSIONS: self._text_of(versions), **self._files})

    def _add_execution(self, folder: str, id: str, source: RecordingSource) -> None:
        record, plan = decode_execution(source.record), decode_control(source.control)
        moves = decode_moves(source.parts, record.moves)
        if problem := self._counts.problem_with(record, plan, moves):
            raise TooLarge(f"execution {id} does not fit into a bundle: {problem}")
        journal, record.journal = record.journal, []
        recording: dict[str, Any] = {
            "id": id,
            "definition": self._name_of(source.payload, is_main=not folder),
            "record": _RECORD.write(record),
            "moves": _MOVES.write(moves),
            "plan": _PLAN.write(plan),
        }
        del recording["record"]["journal"]
        _name_steps(recording["record"], plan.step_ids)
        is_of_plan = True
        for move, written in zip(reversed(moves), reversed(recording["moves"]), strict=True):
            if isinstance(move, PriorRecord) and move.control:
                is_of_plan = False
            if "payload" in written:
                written["payload"] = self._name_of(written["payload"], is_main=False)
            if is_of_plan and "command" in written and "result" in written["command"]:
                _name_steps(written["command"]["result"], plan.step_ids)
        events = _JOURNAL.write(journal)
        for entry, written in zip(journal, events, strict=True):
            if entry.steps is None and entry.segment >= 0:
                written[_STEPS] = " ".join([plan.step_ids[at] for at in plan.segments[entry.segment].steps])
        for name, document in ((f"{folder}recording.json", recording), (f"{folder}events.json", events)):
            self._files[name], self._checksums[name] = (
                self._text_of(document),
                json_text.checksum_of(document),
            )

    def _name_of(self, payload: bytes, *, is_main: bool) -> str | None:
        if payload and payload not in self._definitions:
            number = len(self._definitions) + (_DEFINITION not in self._files)
            name = self._definitions[payload] = _DEFINITION if is_main else f"definitions/{number}.json"
            self._files[name], self._checksums[name] = json_text.format_definition(payload), crc32(payload)
        return self._definitions.get(payload)

    def _text_of(self, document: Any) -> bytes:
        text = json_text.format_document(document)
        if not self._memory.take(text):
            raise TooLarge(
                f"a bundle would take more than {limits.parsed_bytes_max} bytes of memory (parsed_bytes_max)"
            )
        return text


def _name_steps(scope: dict[str, Any], ids: Sequence[str]) -> None:
    """Append the step ID to each step number in `outputs`, for human readers."""
    scope["outputs"] = {
        f"{at} {ids[int(at)]}" if int(at) in range(len(ids)) else at: value
        for at, value in scope["outputs"].items()
    }


class _Unpacker:
    def __init__(self, archive: BundleArchive) -> None:
        self._archive = archive
        self._unread = set(archive.names)
        self._memory = json_text.ParseMemoryBudget()
        self._counts = ExpansionCounter()
        self._definitions: dict[str, bytes] = {}
        self._edited: list[str] = []
        self._versions = self._read_versions()

    def bundle(self) -> DebugBundle:
        versions = self._versions
        self._archive.check_names()
        sources: dict[str, RecordingSource] = {}
        for number in range(versions.children + 1):
            id, source = self._execution(_folder(number))
            if id in sources or (id == versions.execution) != (number == 0):
                raise BundleInvalid(
                    f"{_folder(number)}recording.json belongs to the wrong execution, {quoted(id)}"
                )
            sources[id] = source
        self._check_level(self._counts.level, versions.release)
        logs = self._read_logs() if _LOGS in self._unread else {}
        if self._unread:
            raise BundleInvalid(f"nothing in it refers to its file {min(self._unread)}: remove that file")
        return DebugBundle(
            id=versions.execution,
            sources=sources,
            language=versions.language,
            version=versions.release,
            made_at=versions.made_at,
            values=versions.values,
            masked=versions.masked,
            left_out=versions.left_out,
            logs=logs,
            edited=tuple(self._edited),
        )

    def _read_versions(self) -> BundleManifest:
        """Read the manifest. The format number is checked first, because a later format may change everything else."""
        document = json_text.parse_document(VERSIONS, self._content(VERSIONS), self._memory)
        if type(document) is not dict or type(format := document.get("format")) is not int or format < 1:
            raise BundleInvalid(f"this ZIP is not a debug bundle: its {VERSIONS} has no `format` number")
        release = document.get("release")
        if format > FORMAT:
            known = f"format {str(format)[:20]}, but this release supports formats up to {FORMAT}"
            raise BundleInvalid(f"{_made_by(release)} in {known}: {_UPGRADE}")
        if type(level := document.get("feature_level")) is int:
            self._check_level(level, release)
        try:
            json_text.checksum_of(document)
            versions = msgspec.convert(document, BundleManifest)
            msgspec.convert(versions.language.settings, Settings)
        except (msgspec.ValidationError, OverflowError) as error:
            raise BundleInvalid(f"{VERSIONS}: {error}") from None
        if unknown := versions.language.settings.keys() - Settings.__dataclass_fields__.keys():
            raise BundleInvalid(
                f"{VERSIONS}: unknown setting {quoted(min(unknown))}; {_maybe_newer(versions.release)}"
            )
        return versions

    def _read_logs(self) -> Logs:
        try:
            return msgspec.convert(json_text.parse_document(_LOGS, self._content(_LOGS), self._memory), Logs)
        except msgspec.ValidationError as error:
            raise BundleInvalid(f"{_LOGS}: {error}") from None

    def _check_level(self, level: int, release: Any) -> None:
        if level > LEVEL:
            known = f"feature level {str(level)[:20]}, but this release supports feature levels up to {LEVEL}"
            raise BundleInvalid(f"{_made_by(release)} from an execution at {known}: {_UPGRADE}")

    def _execution(self, folder: str) -> tuple[str, RecordingSource]:
        """Read one execution in stages, so that at most two copies of its values are in memory."""
        name = f"{folder}recording.json"
        try:
            id, source = self._encoded(name, *self._structs(name, f"{folder}events.json"))
            decode_execution(source.record), decode_control(source.control)
            for part in source.parts:
                _decode_moves(part.moves)
        except (msgspec.ValidationError, TypeError, OverflowError) as error:
            # a value in a field that cannot hold it
            raise BundleInvalid(f"{name}: {error}") from None
        return id, source

    def _structs(self, name: str, of_events: str) -> tuple[Execution, ControlPlan, list[AnyMove], bytes]:
        recording = msgspec.convert(self._document(name), _Recording)
        plan = self._read(name, "plan", _PLAN.read, recording.plan)
        for move in recording.moves:
            if type(move) is dict and move.get(KIND) == "Before" and "payload" in move:
                before = move.get("control")
                has_packages = type(before) is dict and "packages" in before
                move["payload"] = self._definition(move["payload"], has_packages=has_packages)
                self._archive.count(len(move["payload"]))  # each move has a copy
        moves = self._read(name, "moves", _MOVES.read, recording.moves)
        record = self._read(name, "record", _RECORD.read, recording.record | {"journal": []})
        if record.id != recording.id:
            raise BundleInvalid(f"{name}: its record belongs to another execution")
        events = self._document(of_events)
        for entry in events if type(events) is list else ():
            if type(entry) is dict:
                entry.pop(_STEPS, None)
        record.journal = self._read(of_events, "", _JOURNAL.read, events)
        return record, plan, moves, self._definition(recording.definition, has_packages=bool(plan.packages))

    def _encoded(
        self, name: str, record: Execution, plan: ControlPlan, moves: list[AnyMove], payload: bytes
    ) -> tuple[str, RecordingSource]:
        if problem := self._counts.problem_with(record, plan, moves):
            raise BundleInvalid(f"{name}: {problem}")
        parts = (
            [RecordingPart(record.recording, 0, len(moves), encode_recorded_events(moves))] if moves else []
        )
        return record.id, RecordingSource(
            encode_execution(record), encode_recorded_events(plan), payload, parts
        )

    def _read(self, name: str, place: str, read: Any, plain: Any) -> Any:
        try:
            return read(plain)
        except JsonMismatch as mismatch:
            advice = f"; {_maybe_newer(self._versions.release)}" if mismatch.may_be_newer else ""
            if name in self._edited:
                advice = "; this file was edited after it was created"
            where = f" at {place}{mismatch.place[:200]}" if place or mismatch.place else ""
            raise BundleInvalid(f"{name}{where}: {mismatch.problem}{advice}") from None

    def _document(self, name: str) -> Any:
        document = json_text.parse_document(name, self._content(name), self._memory)
        try:
            self._check_checksum(name, json_text.checksum_of(document))
        except OverflowError:
            raise BundleInvalid(
                f'{name}: an integer beyond 64 bits must be written as {{"$whole": "…"}}'
            ) from None
        return document

    def _definition(self, name: Any, *, has_packages: bool) -> bytes:
        if name is None:
            return b""
        if type(name) is not str or not name.startswith("definition"):
            raise BundleInvalid("one of its recordings does not name its definition file")
        if name not in self._definitions:
            checksum = self._versions.checksums.get(name)
            payload = json_text.parse_definition(
                name, self._content(name), checksum, self._memory, has_packages=has_packages
            )
            self._check_checksum(name, crc32(payload))
            self._definitions[name] = payload
        return self._definitions[name]

    def _content(self, name: str) -> bytes:
        self._unread.discard(name)
        return self._archive.read(name)

    def _check_checksum(self, name: str, checksum: int) -> None:
        if self._versions.checksums.get(name) != checksum:
            self._edited.append(name)


def _made_by(release: Any) -> str:
    return f"it was created by release {release[:40]}" if type(release) is str else "it was created"


def _maybe_newer(release: str) -> str:
    return f"{_made_by(release)}: if that release is newer than this one, {_UPGRADE}"
