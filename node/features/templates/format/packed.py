"""The stored form of a catalogue: a table of contents, and chunks that hold the template files.

The gallery holds the `CatalogueContents` in memory. Later releases read both stored forms, so new fields need defaults.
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
"""The limit on the total size of one template's files, which a node reads whenever a user opens it."""
_CHUNK_BYTES: Final = 512 * 1024  # one chunk is read to open a template
_REASON_CHARS_MAX: Final = 500


class CatalogueEntry(Struct, frozen=True, array_like=True, gc=False):
    """One template in a packed catalogue.

    `wants` lists the prerequisites of the template and of the workflows that it calls, as `package NAME`,
    `connection TYPE` or `python STEP`. `card` is its card as compressed JSON. Its files are the bytes from `begin` to
    `end` of the chunk with the index `piece`.
    """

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
        """Return the fields of the `TemplateCard` as a dict."""
        return msgspec.json.decode(zlib.decompress(self.card), type=dict[str, Any])

    def files_in(self, chunk: bytes) -> dict[str, bytes]:
        """Extract the template's files from its chunk, keyed by their paths in the template folder."""
        return msgspec.msgpack.decode(zlib.decompress(chunk[self.begin : self.end]), type=dict[str, bytes])


class CatalogueContents(Struct, frozen=True):
    """The table of contents of a packed catalogue.

    `entries` is sorted by name. `left_out` maps each folder that is not a valid template to the reason.
    """

    entries: list[CatalogueEntry]
    words: WordIndex
    left_out: dict[str, str]


def pack_catalogue(files: Mapping[str, bytes]) -> tuple[CatalogueContents, list[bytes]]:
    """Return the table of contents and the chunks for all template files, given by catalogue path."""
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
    """Return the resources that a tenant has, in the format of `CatalogueEntry.wants`."""
    packages = (f"package {each}" for pin in pins for each in (pin, pin.partition("==")[0]))
    others = (*(f"connection {each}" for each in connection_types), *(f"python {each}" for each in python))
    return frozenset((*packages, *others))


def _read_card(name: str, files: Mapping[str, bytes]) -> TemplateCard:
    if sum(map(len, files.values())) > template_bytes_max:
        text = f"the files of {name} total more than {template_bytes_max:,} bytes (limit: template_bytes_max)"
        raise TemplateInvalid(f"{text}: make its samples smaller")
    try:
        template = read_template(name, files)
        card = build_card(template)
        # checks that it can be served as JSON
        msgspec.json.encode([card, template.about, template.workflow, template.samples])
    except (RecursionError, TypeError, ValueError, LookupError, AttributeError, OverflowError) as error:
        # The workflow has not been validated, so any field may have any type.
        text = f"{name} cannot be read ({type(error).__name__})"
        raise TemplateInvalid(f"{text}: run `thaiyyal-node validate` on its workflow.json") from None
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
