"""A catalogue as nodes keep it: its `Contents`, which a gallery has in memory, and pieces with the files of templates.

Both are stored, and read by later releases: new fields have defaults.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

import msgspec
from msgspec import Struct

from workflow.templates.cards import Card, card_of, texts_of
from workflow.templates.search import WordIndex, index_of
from workflow.templates.template import TemplateInvalid, read_template

template_bytes_max: Final = 8 * 1024 * 1024
"""Of the files of one: a node reads them for whoever opens it."""
_PIECE_BYTES: Final = 512 * 1024  # what is read to open one template
_REASON_CHARS_MAX: Final = 500


class Entry(Struct, frozen=True, array_like=True, gc=False):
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

    def files_in(self, piece: bytes) -> dict[str, bytes]:
        """By their paths within its folder."""
        return msgspec.msgpack.decode(zlib.decompress(piece[self.begin : self.end]), type=dict[str, bytes])


class Contents(Struct, frozen=True):
    """`entries` are in order of names. `left_out`: why, by the names of folders that are no valid templates."""

    entries: list[Entry]
    words: WordIndex
    left_out: dict[str, str]


def pack(files: Mapping[str, bytes]) -> tuple[Contents, list[bytes]]:
    """`files`: of all templates, by their paths in the catalogue. With the pieces."""
    folders: dict[str, dict[str, bytes]] = {}
    for path in sorted(files):
        name, _, within = path.partition("/")
        folders.setdefault(name, {})[within] = files[path]
    cards: dict[str, Card] = {}
    left_out: dict[str, str] = {}
    for name in sorted(folders):
        try:
            cards[name] = _card_in(name, folders[name])
        except TemplateInvalid as error:
            left_out[name] = str(error)[:_REASON_CHARS_MAX].encode(errors="replace").decode()
    entries, pieces = [], [bytearray()]
    for name, card in cards.items():
        if len(pieces[-1]) >= _PIECE_BYTES:
            pieces.append(bytearray())
        begin = len(pieces[-1])
        pieces[-1] += zlib.compress(msgspec.msgpack.encode(folders[name]))
        entries.append(
            Entry(
                *(name, card.version, card.hash, card.withdrawn, card.needs.systems, card.tags),
                *(_wants_of(card, cards), zlib.compress(msgspec.json.encode(card))),
                *(len(pieces) - 1, begin, len(pieces[-1])),
            )
        )
    words = index_of([texts_of(card) for card in cards.values()])
    return Contents(entries, words, left_out), [bytes(each) for each in pieces if each]


def had(*, pins: Iterable[str], connection_types: Iterable[str], python: Iterable[str]) -> frozenset[str]:
    """What a tenant has, in the words of `Entry.wants`."""
    packages = (f"package {each}" for pin in pins for each in (pin, pin.partition("==")[0]))
    others = (*(f"connection {each}" for each in connection_types), *(f"python {each}" for each in python))
    return frozenset((*packages, *others))


def _card_in(name: str, files: Mapping[str, bytes]) -> Card:
    if sum(map(len, files.values())) > template_bytes_max:
        text = f"the files of {name} have more than {template_bytes_max:,} bytes (limit: template_bytes_max)"
        raise TemplateInvalid(f"{text}: make its samples smaller")
    try:
        template = read_template(name, files)
        card = card_of(template)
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


def _wants_of(card: Card, cards: Mapping[str, Card]) -> tuple[str, ...]:
    wants: set[str] = set()
    for needs in (each.needs for each in _with_those_called(card, cards)):
        wants.update(f"package {each}" for each in needs.packages)
        wants.update(f"connection {each.type}" for each in needs.connections if each.type)
        wants.update(f"python {each}" for each in needs.python)
        wants.update(["connection http"] if needs.clients else ())
    return tuple(sorted(wants))


def _with_those_called(card: Card, cards: Mapping[str, Card], most: int = 20) -> Iterator[Card]:
    names = [card.name]
    for name in names:
        yield cards[name]
        called = [each for each in cards[name].needs.workflows if each in cards and each not in names]
        names += called[: most - len(names)]
