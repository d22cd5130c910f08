"""An execution and its children become a bundle: opened as their caller may see them, and with stand-ins for what was
not named. It is done in the leader's process for jobs."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from typing import Any, Final, Protocol

from msgspec.structs import replace

from node.bundles.bundle import ALL_VALUES, Bundle
from node.bundles.durations import Durations
from node.bundles.hiding import Hiding, wanted_of
from node.bundles.names import path_of
from node.bundles.naming import check_names
from node.bundles.retelling import retold
from node.bundles.values import Has, Walk
from node.bundles.words import Words
from node.coordinator.replay.process.messages import Language
from node.coordinator.replay.source import Source, moves_of
from node.coordinator.run.moves import About, Before, Image
from node.coordinator.state.journal import Kind
from node.coordinator.state.recordings import Rules
from node.coordinator.state.state import Execution, Stage, decode_control, decode_execution, scopes_of
from node.errors import Forbidden, NotFound, NotRecorded, TooLarge
from node.values.references import MARK
from node.values.sealed import SEAL_MARK, TEXT_MARK_BYTES
from workflow.packages.pins import pins_in

executions_max: Final = 200
"""In one bundle. The children beyond, the deepest first, are left out, and it says so."""
left_out_max: Final = 1000
"""Children that it names as left out."""
sources_bytes_max: Final = 64 * 1024 * 1024
"""Of records and recordings as they are stored. Children beyond are left out."""
opened_bytes_max: Final = 256 * 1024 * 1024
"""Of the big and the sealed values of one execution, each as often as it stands there."""

_CHILD: Final = "child "
_CHILD_BYTES: Final = b"child"
_NO_BOUND: Final = 2**53


class Cluster(Protocol):
    """As one caller may see it. Calls raise errors of node/errors.py."""

    masked: set[str]

    def source(self, id: str) -> Source:
        """As it is stored. Raises NotFound, Forbidden."""

    def language(self, pins: Iterable[str]) -> Language:
        """With those of these packages that are there."""

    def unsealed(self, encoded: bytes) -> bytes:
        """A value with its payloads, and with masks for what is not for the caller."""

    def opened_text(self, text: str) -> str:
        """The same of a text."""


def bundle_of(
    cluster: Cluster, id: str, values: Sequence[str], *, version: str, now: float, key: bytes
) -> Bundle:
    """`values`: as `names_in` gives them. `key`: of stand-ins, and for no other use.

    Raises NotFound, Forbidden, NotRecorded, RequestInvalid, TooLarge."""
    family = _Family(cluster, id)
    sources, language = family.sources, cluster.language(sorted(family.pins))
    if ALL_VALUES not in values:
        check_names(sources[id], values)
        sources = with_stand_ins(sources, id, values, key=key, public=cluster.masked | family.ids)
        language = _for_definitions(language, sources.values())
    return Bundle(
        id=id,
        sources=sources,
        language=language,
        version=version,
        made_at=now,
        values=tuple(values),
        masked=tuple(sorted(cluster.masked)),
        left_out=family.left_out,
    )


def with_stand_ins(
    sources: dict[str, Source], id: str, values: Sequence[str], *, key: bytes, public: Iterable[str] = ()
) -> dict[str, Source]:
    """Of sources that are opened. `values` are real, in the execution `id` alone. `public`: texts that stay."""
    words, paths = Words(), [path_of(name) for name in values]
    durations = {each: Durations(source, words) for each, source in sources.items()}
    words.names.update([part for path in paths for part in path if isinstance(part, str)])
    hiding, wanted = Hiding(words, key, {*public, *sources}), wanted_of(paths)
    return {
        each: retold(hiding.hidden(source, durations[each], wanted if each == id else None))
        for each, source in sources.items()
    }


class _Family:
    """An execution and those below it, opened; the nearest first."""

    def __init__(self, cluster: Cluster, id: str) -> None:
        self.sources: dict[str, Source] = {}
        self.left_out: dict[str, str] = {}
        self.ids = {id}
        """Of all that are named in them."""
        self.pins: set[str] = set()
        self._cluster = cluster
        self._size = 0
        waiting = deque(self._add(id))
        while waiting:
            child, why = waiting.popleft(), ""
            if len(self.sources) >= executions_max:
                why = f"a bundle has {executions_max} executions at most (executions_max)"
            elif self._size >= sources_bytes_max:
                why = f"the others have {sources_bytes_max} bytes (sources_bytes_max)"
            else:
                try:
                    waiting += self._add(child)
                except (NotFound, Forbidden):
                    why = "it is not kept any more, or you may not read it"
                except NotRecorded:
                    why = "it has no recording"
            if why and len(self.left_out) < left_out_max:
                self.left_out[child] = why

    def _add(self, id: str) -> list[str]:
        """Returns its children."""
        source = self._cluster.source(id)
        record = decode_execution(source.record)
        if not any(part.first == 0 for part in source.parts):
            raise _not_recorded(record)
        stored = [source.record, *[part.moves for part in source.parts]]
        self._size += sum(map(len, stored))
        children = [each for each in _children_of(source, record, stored) if each not in self.ids]
        self.ids.update(children, filter(None, [record.origin, record.parent.id if record.parent else None]))
        self.pins.update(pins_in(source.payload))
        for move in moves_of(source.parts, record.moves) if record.migrated is not None else ():
            self.pins.update(pins_in(move.payload) if isinstance(move, Before) else ())
        if record.key_rows is not None or record.payloads or any(map(_may_be_closed, stored)):
            source = _Opening(self._cluster, record).opened(source)
        self.sources[id] = source
        return children


def _may_be_closed(stored: bytes) -> bool:
    return MARK in stored or SEAL_MARK in stored or TEXT_MARK_BYTES in stored


def _children_of(source: Source, record: Execution, stored: list[bytes]) -> list[str]:
    """Rounds that are summed up have no entries; what is not recorded has no moves."""
    if not any(_CHILD_BYTES in each for each in stored):
        return []
    found = [
        entry.text.removeprefix(_CHILD)
        for entry in record.journal
        if entry.kind == Kind.WAITING and entry.text is not None and entry.text.startswith(_CHILD)
    ]
    for move in moves_of(source.parts, record.moves):
        answers = [each.answer for each in move.taken or () if each.about == About.CHILD]
        found += [each for each in answers if isinstance(each, str)]
        if isinstance(move, Image):
            found += _awaited(decode_execution(move.record))
    return list(dict.fromkeys(found))


def _awaited(x: Execution) -> list[str]:
    attempts = [attempt for scope in scopes_of(x) for attempt in scope.attempts.values()]
    return [attempt.name for attempt in attempts if attempt.stage == Stage.CHILD and attempt.name]


class _Opening(Walk):
    """Of one execution."""

    def __init__(self, cluster: Cluster, record: Execution) -> None:
        self._cluster = cluster
        self._errors = {entry.error.code for entry in record.journal if entry.error is not None}
        self._has_payloads = bool(record.payloads)
        self._known: dict[bytes, bytes] = {}
        self._size = 0

    def opened(self, source: Source) -> Source:
        """Only of an error does the run rule make other words, now that it can read it."""
        source = self.source(source)
        return retold(source) if self._errors else source

    def value(self, has: Has, encoded: bytes) -> bytes:
        if has is Has.DIGEST or not _may_be_closed(encoded):
            return encoded
        if encoded not in self._known:
            self._known[encoded] = self._cluster.unsealed(encoded)
        self._size += len(self._known[encoded])
        if self._size > opened_bytes_max:
            raise TooLarge(
                f"with its big values the execution has over {opened_bytes_max} bytes (opened_bytes_max): "
                "look at it in the cluster, by its id"
            )
        return self._known[encoded]

    def text(self, has: Has, text: str) -> str:
        return self._cluster.opened_text(text)

    def thing(self, thing: Any) -> Any:
        """What has fitted as the name of a big value has to fit as that value."""
        if not isinstance(thing, Rules) or not self._has_payloads:
            return thing
        if "output_too_large" not in self._errors:
            thing = replace(thing, loop_results_bytes_max=_NO_BOUND)
        return replace(thing, signal_bytes_max=_NO_BOUND)


def _for_definitions(language: Language, sources: Iterable[Source]) -> Language:
    """Without the hosts that the node may call, and without Python steps that none of these has."""
    used = {kind for source in sources for kind in decode_control(source.control).step_types}
    own = {name: each for name, each in language.own.items() if name in used}
    return replace(language, settings=language.settings | {"allowed_domains": ()}, own=own)


def _not_recorded(record: Execution) -> NotRecorded:
    if not record.recording:
        why = "it began before the cluster recorded executions, or before a restore"
    else:
        why = (
            "that is not kept any more (recordings_keep_s, recordings_bytes_max, a restore or a resealing), "
            "or began over recordings_execution_bytes_max"
        )
    return NotRecorded(f"execution {record.id} has no recording: {why}")
