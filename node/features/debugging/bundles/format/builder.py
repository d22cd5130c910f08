"""Builds a debug bundle from an execution and its children, in one of the leader's job processes.

Values are decrypted as far as the caller may see them. Those not selected by name become placeholders.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from typing import Any, Final, Protocol

from msgspec.structs import replace

from node.coordinator.run.encoded_values import STARTED
from node.coordinator.run.recordings.recorded_events import LookupKind, PriorRecord, RecordSnapshot
from node.coordinator.state.executions.execution import Execution, Stage, decode_execution
from node.coordinator.state.executions.journal import EntryKind
from node.coordinator.state.executions.recordings import RecordedRules
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.state import decode_control
from node.errors import Forbidden, NotFound, NotRecorded, TooLarge
from node.features.debugging.bundles.format.bundle import ALL_VALUES, DebugBundle
from node.features.debugging.bundles.format.duration_redaction import DurationRedactor
from node.features.debugging.bundles.format.history_rebuild import rebuild_history
from node.features.debugging.bundles.format.redaction import BundleRedactor, build_selection
from node.features.debugging.bundles.format.selector_validation import check_selectors
from node.features.debugging.bundles.format.value_selectors import parse_selector
from node.features.debugging.bundles.format.visitor import FieldContent, RecordingVisitor
from node.features.debugging.bundles.format.vocabulary import PublicVocabulary
from node.features.debugging.recordings.process.messages import LanguageEnvironment
from node.features.debugging.recordings.source import RecordingSource, decode_moves
from node.language import codec
from node.language.packages.pins import pins_in
from node.values.credentials import may_have_credentials
from node.values.encrypted_format import ENCRYPTED_MARKER, ENCRYPTED_TEXT_MARKER_BYTES
from node.values.references import REFERENCE_MARKER

executions_max: Final = 200
"""The most executions in one bundle. Further children are omitted, deepest first, and listed as such."""
left_out_max: Final = 1000
"""The most omitted children that a bundle lists."""
sources_bytes_max: Final = 64 * 1024 * 1024
"""The total stored size of records and recordings. Further children are omitted."""
opened_bytes_max: Final = 256 * 1024 * 1024
"""The total size of one execution's large and encrypted values, counting each occurrence."""

_CHILD: Final = "child "
_CHILD_BYTES: Final = b"child"
_UNLIMITED: Final = 2**53


class BundleDataSource(Protocol):
    """The cluster's data as one caller may see it. Methods raise errors from `node.errors`."""

    masked: set[str]

    def source(self, id: str) -> RecordingSource:
        """Return an execution's source in its stored form. Raises `NotFound` or `Forbidden`."""

    def language(self, pins: Iterable[str]) -> LanguageEnvironment:
        """Return the language environment, including those of the pinned packages that are installed."""

    def decrypt_encoded(self, encoded: bytes) -> bytes:
        """Return an encoded value decrypted, with its payloads inlined and forbidden data masked."""

    def decrypt_text(self, text: str) -> str:
        """Return a string decrypted, with forbidden data masked."""


def build_bundle(
    cluster: BundleDataSource, id: str, values: Sequence[str], *, version: str, now: float, key: bytes
) -> DebugBundle:
    """Build the bundle of an execution.

    `values` comes from `parse_selectors`. `key` generates the placeholders, and must not be used for anything else.
    Raises `NotFound`, `Forbidden`, `NotRecorded`, `RequestInvalid` or `TooLarge`.
    """
    tree = _ExecutionTree(cluster, id)
    sources, language = tree.sources, cluster.language(sorted(tree.pins))
    if ALL_VALUES not in values:
        check_selectors(sources[id], values)
        sources = redact_sources(sources, id, values, key=key, public=cluster.masked | tree.ids)
        language = _strip_environment(language, sources.values())
    return DebugBundle(
        id=id,
        sources=sources,
        language=language,
        version=version,
        made_at=now,
        values=tuple(values),
        masked=tuple(sorted(cluster.masked)),
        left_out=tree.left_out,
    )


def redact_sources(
    sources: dict[str, RecordingSource],
    id: str,
    values: Sequence[str],
    *,
    key: bytes,
    public: Iterable[str] = (),
) -> dict[str, RecordingSource]:
    """Replace the values of decrypted sources with placeholders.

    `values` stay real, but only in the execution `id`. Strings in `public` are never replaced.
    """
    vocabulary, paths = PublicVocabulary(), [parse_selector(name) for name in values]
    durations = {each: DurationRedactor(source, vocabulary) for each, source in sources.items()}
    vocabulary.names.update([part for path in paths for part in path if isinstance(part, str)])
    redactor, selection = BundleRedactor(vocabulary, key, {*public, *sources}), build_selection(paths)
    return {
        each: rebuild_history(redactor.redact(source, durations[each], selection if each == id else None))
        for each, source in sources.items()
    }


class _ExecutionTree:
    """Loads and decrypts an execution and its descendants, breadth-first."""

    def __init__(self, cluster: BundleDataSource, id: str) -> None:
        self.sources: dict[str, RecordingSource] = {}
        self.left_out: dict[str, str] = {}
        self.ids = {id}
        """The IDs of all executions that the sources refer to."""
        self.pins: set[str] = set()
        self._cluster = cluster
        self._size = 0
        waiting = deque(self._add(id))
        while waiting:
            child, why = waiting.popleft(), ""
            if len(self.sources) >= executions_max:
                why = f"a bundle can contain at most {executions_max} executions (executions_max)"
            elif self._size >= sources_bytes_max:
                why = f"the other executions already take {sources_bytes_max} bytes (sources_bytes_max)"
            else:
                try:
                    waiting += self._add(child)
                except NotFound, Forbidden:
                    why = "it is no longer stored, or you do not have permission to read it"
                except NotRecorded:
                    why = "it has no recording"
            if why and len(self.left_out) < left_out_max:
                self.left_out[child] = why

    def _add(self, id: str) -> list[str]:
        """Add an execution and return the IDs of its new children."""
        source = self._cluster.source(id)
        record = decode_execution(source.record)
        if not any(part.first == 0 for part in source.parts):
            raise _not_recorded(record)
        stored = [source.record, *[part.moves for part in source.parts]]
        self._size += sum(map(len, stored))
        children = [each for each in _children_of(source, record, stored) if each not in self.ids]
        self.ids.update(children, filter(None, [record.origin, record.parent.id if record.parent else None]))
        self.pins.update(pins_in(source.payload))
        for move in decode_moves(source.parts, record.moves) if record.migrated is not None else ():
            self.pins.update(pins_in(move.payload) if isinstance(move, PriorRecord) else ())
        if record.key_rows is not None or record.payloads or any(map(_may_be_opaque, stored)):
            source = _Decryptor(self._cluster, record).decrypt(source)
        self.sources[id] = source
        return children


def _may_be_opaque(stored: bytes) -> bool:
    return (
        REFERENCE_MARKER in stored
        or ENCRYPTED_MARKER in stored
        or ENCRYPTED_TEXT_MARKER_BYTES in stored
        or may_have_credentials(stored)
    )


def _children_of(source: RecordingSource, record: Execution, stored: list[bytes]) -> list[str]:
    """Return the child IDs in both the journal, which omits summarized rounds, and the recording, which may
    be partial.
    """
    if not any(_CHILD_BYTES in each for each in stored):
        return []
    found = [
        entry.text.removeprefix(_CHILD)
        for entry in record.journal
        if entry.kind == EntryKind.WAITING and entry.text is not None and entry.text.startswith(_CHILD)
    ]
    for move in decode_moves(source.parts, record.moves):
        answers = [each.answer for each in move.taken or () if each.about == LookupKind.CHILD]
        found += [each for each in answers if isinstance(each, str)]
        started = [each for each in answers if isinstance(each, bytes) and each.startswith(STARTED)]
        found += [codec.decode(each.removeprefix(STARTED)) for each in started]
        if isinstance(move, RecordSnapshot):
            found += _awaited_children(decode_execution(move.record))
    return list(dict.fromkeys(found))


def _awaited_children(x: Execution) -> list[str]:
    attempts = [attempt for scope in scopes_of(x) for attempt in scope.attempts.values()]
    return [attempt.name for attempt in attempts if attempt.stage == Stage.CHILD and attempt.name]


class _Decryptor(RecordingVisitor):
    """Decrypts the values of one execution and inlines its payloads."""

    def __init__(self, cluster: BundleDataSource, record: Execution) -> None:
        self._cluster = cluster
        self._errors = {entry.error.code for entry in record.journal if entry.error is not None}
        self._has_payloads = bool(record.payloads)
        self._known: dict[bytes, bytes] = {}
        self._size = 0

    def decrypt(self, source: RecordingSource) -> RecordingSource:
        """Decrypt a source. The history is rebuilt only if it has errors, whose text depends on readable values."""
        source = self.source(source)
        return rebuild_history(source) if self._errors else source

    def value(self, content: FieldContent, encoded: bytes) -> bytes:
        if content is FieldContent.DIGEST or not _may_be_opaque(encoded):
            return encoded
        if encoded not in self._known:
            self._known[encoded] = self._cluster.decrypt_encoded(encoded)
        self._size += len(self._known[encoded])
        if self._size > opened_bytes_max:
            raise TooLarge(
                f"including its large values, the execution exceeds {opened_bytes_max} bytes "
                "(opened_bytes_max): inspect it in the cluster by its id"
            )
        return self._known[encoded]

    def text(self, content: FieldContent, text: str) -> str:
        return self._cluster.decrypt_text(text)

    def struct(self, struct: Any) -> Any:
        """Lift size limits, so that a payload whose reference fitted also fits when it is inlined."""
        if not isinstance(struct, RecordedRules) or not self._has_payloads:
            return struct
        if "output_too_large" not in self._errors:
            struct = replace(struct, loop_results_bytes_max=_UNLIMITED)
        return replace(struct, signal_bytes_max=_UNLIMITED)


def _strip_environment(
    language: LanguageEnvironment, sources: Iterable[RecordingSource]
) -> LanguageEnvironment:
    """Remove the node's allowed domains, and the Python steps that none of the sources uses."""
    used = {kind for source in sources for kind in decode_control(source.control).step_types}
    own = {name: each for name, each in language.own.items() if name in used}
    return replace(language, settings=language.settings | {"allowed_domains": ()}, own=own)


def _not_recorded(record: Execution) -> NotRecorded:
    if not record.recording:
        why = (
            "it has not started yet, or it started before the cluster recorded executions or before a restore"
        )
    else:
        why = (
            "the recording is no longer stored (recordings_keep_s, recordings_bytes_max, a restore or a "
            "re-encryption), or exceeded recordings_execution_bytes_max from the start"
        )
    return NotRecorded(f"execution {record.id} has no recording: {why}")
