"""A catalogue as nodes keep it: its `Contents`, which a gallery has in memory, and pieces with the files of templates.

Both are stored, and read by later releases: new fields have defaults.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

import msgspec
from msgspec import Struct

from node.features.templates.format.cards import TemplateCard, build_card, searchable_texts
from node.features.templates.format.search import WordIndex, build_word_index
from node.features.templates.format.template import TemplateInvalid, read_template

template_bytes_max: Final = 8 * 1024 * 1024
"""Of the files of one: a node reads them for whoever opens it."""
_CHUNK_BYTES: Final = 512 * 1024  # what is read to open one template
_REASON_CHARS_MAX: Final = 500


class CatalogueEntry(Struct, frozen=True, array_like=True, gc=False):
    """One template. `wants`: what makes it ready, also for the workflows that it calls: `package NAME`,
    `connection TYPE`, `python STEP`. `card`: its JSON, compressed. `piece`, `begin`, `end`: where its files are."""

    name: str
    version: str
    hash: str
    withdrawn: str
    systems: tuple[str, ...]
    tags: tuple[str, ...]
    wants: tuple[str, ...]
    card: bytes
    piece: int
    begin: int
    end: int

    def card_object(self) -> dict[str, Any]:
        """The fields of its `Card`."""
        return msgspec.json.decode(zlib.decompress(self.card), type=dict[str, Any])

    def files_in(self, chunk: bytes) -> dict[str, bytes]:
        """By their paths within its folder."""
        return msgspec.msgpack.decode(zlib.decompress(chunk[self.begin : self.end]), type=dict[str, bytes])


class CatalogueContents(Struct, frozen=True):
    """`entries` are in order of names. `left_out`: why, by the names of folders that are no valid templates."""

    entries: list[CatalogueEntry]
    words: WordIndex
    left_out: dict[str, str]


def pack_catalogue(files: Mapping[str, bytes]) -> tuple[CatalogueContents, list[bytes]]:
    """`files`: of all templates, by their paths in the catalogue. With the pieces."""
    folders: dict[str, dict[str, bytes]] = {}
    for path in sorted(files):
        name, _, within = path.partition("/")
        folders.setdefault(name, {})[within] = files[path]
    cards: dict[str, TemplateCard] = {}
    left_out: dict[str, str] = {}
    for name in sorted(folders):
        try:
            cards[name] = _read_card(name, folders[name])
        except TemplateInvalid as error:
            left_out[name] = str(error)[:_REASON_CHARS_MAX].encode(errors="replace").decode()
    entries, chunks = [], [bytearray()]
    for name, card in cards.items():
        if len(chunks[-1]) >= _CHUNK_BYTES:
            chunks.append(bytearray())
        begin = len(chunks[-1])
        chunks[-1] += zlib.compress(msgspec.msgpack.encode(folders[name]))
        entries.append(
            CatalogueEntry(
                *(name, card.version, card.hash, card.withdrawn, card.needs.systems, card.tags),
                *(_prerequisites_of(card, cards), zlib.compress(msgspec.json.encode(card))),
                *(len(chunks) - 1, begin, len(chunks[-1])),
            )
        )
    words = build_word_index([searchable_texts(card) for card in cards.values()])
    return CatalogueContents(entries, words, left_out), [bytes(each) for each in chunks if each]


def available_prerequisites(
    *, pins: Iterable[str], connection_types: Iterable[str], python: Iterable[str]
) -> frozenset[str]:
    """What a tenant has, in the words of `Entry.wants`."""
    packages = (f"package {each}" for pin in pins for each in (pin, pin.partition("==")[0]))
    others = (*(f"connection {each}" for each in connection_types), *(f"python {each}" for each in python))
    return frozenset((*packages, *others))


def _read_card(name: str, files: Mapping[str, bytes]) -> TemplateCard:
    if sum(map(len, files.values())) > template_bytes_max:
        text = f"the files of {name} have more than {template_bytes_max:,} bytes (limit: template_bytes_max)"
        raise TemplateInvalid(f"{text}: make its samples smaller")
    try:
        template = read_template(name, files)
        card = build_card(template)
        msgspec.json.encode(
            [card, template.about, template.workflow, template.samples]
        )  # as it will be shown
    except (RecursionError, TypeError, ValueError, LookupError, AttributeError, OverflowError) as error:
        # Nothing has loaded this workflow, so any field may have any form.
        text = f"{name} cannot be read ({type(error).__name__})"
        raise TemplateInvalid(
            f"{text}: see what `thaiyyal-node validate` says of its workflow.json"
        ) from None
    return card


def _prerequisites_of(card: TemplateCard, cards: Mapping[str, TemplateCard]) -> tuple[str, ...]:
    wants: set[str] = set()
    for needs in (each.needs for each in _with_called_templates(card, cards)):
        wants.update(f"package {each}" for each in needs.packages)
        wants.update(f"connection {each.type}" for each in needs.connections if each.type)
        wants.update(f"python {each}" for each in needs.python)
        wants.update(["connection http"] if needs.clients else ())
    return tuple(sorted(wants))


def _with_called_templates(
    card: TemplateCard, cards: Mapping[str, TemplateCard], most: int = 20
) -> Iterator[TemplateCard]:
    names = [card.name]
    for name in names:
        yield cards[name]
        called = [each for each in cards[name].needs.workflows if each in cards and each not in names]
        names += called[: most - len(names)]
