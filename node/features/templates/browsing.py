"""What the gallery answers: a page of cards with facets, and one template."""

from __future__ import annotations

import asyncio
import heapq
from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import chain
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from node.api.replies import as_json
from node.coordinator.state.connections import types_in
from node.errors import NotFound
from node.features.templates.gallery import Found, Opened, catalogues_for, template_for
from workflow.templates.packed import Entry, had
from workflow.templates.parameters import parameters_of
from workflow.templates.search import WORD, asked_in, query_words_max, search
from workflow.templates.template import TemplateInvalid

if TYPE_CHECKING:
    from node.api.server import Call

facets_max: Final = 50
"""Of each kind: the most frequent."""
_LAST: Final = WORD * (query_words_max + 1)


class Wanted(NamedTuple):
    """A template has to have all `systems` and `tags`. `begin`, `end`: of the page."""

    text: str = ""
    systems: frozenset[str] = frozenset()
    tags: frozenset[str] = frozenset()
    only_ready: bool = False
    begin: int = 0
    end: int = 50


async def page_for(call: Call, catalogue: str, wanted: Wanted) -> bytes:
    """As JSON. Raises NotFound for the catalogue."""
    among, has = await catalogues_for(call, catalogue), await _had_by(call)
    return await asyncio.to_thread(lambda: as_json(page_of(among, has, wanted)))


async def whole_for(call: Call, catalogue: str, name: str) -> bytes:
    """As JSON. Raises as `template_for`."""
    found, has = await template_for(call, catalogue, name), await _had_by(call)
    return await call.server.decode(sum(map(len, found.files.values())), lambda: as_json(_whole(found, has)))


def page_of(among: Sequence[Opened], has: frozenset[str], wanted: Wanted) -> dict[str, Any]:
    """Those that have all words, or if none has, those that have some: the best first, withdrawn ones last."""
    words, entries = asked_in(wanted.text), [each.head.contents.entries for each in among]
    ranks = search([each.head.contents.words for each in among], words)
    if wanted.systems or wanted.tags or wanted.only_ready:
        ranks = [
            {at: rank for at, rank in own.items() if _fits(entries[number][at], has, wanted)}
            for number, own in enumerate(ranks)
        ]
    least = WORD * len(words)
    whole = [{at: rank for at, rank in own.items() if rank >= least} for own in ranks]
    ranks = whole if any(whole) else ranks
    found = [entries[number][at] for number, own in enumerate(ranks) for at in own]
    first = sorted(
        each for number, own in enumerate(ranks) for each in _first(number, entries[number], own, wanted.end)
    )
    return {
        "templates": [
            _card(among[number], entries[number][at], has)
            for _, number, at in first[wanted.begin : wanted.end]
        ],
        "total": len(found),
        "partial": bool(found) and not any(whole),
        "facets": {
            "systems": _counted(Counter(chain.from_iterable([each.systems for each in found]))),
            "tags": _counted(Counter(chain.from_iterable([each.tags for each in found]))),
            "catalogues": _counted(
                {each.name: len(own) for each, own in zip(among, ranks, strict=True) if own}
            ),
        },
        "next_cursor": str(wanted.end) if wanted.end < len(found) else None,
    }


def _first(
    number: int, entries: list[Entry], ranks: dict[int, float], count: int
) -> list[tuple[float, int, int]]:
    """Of one catalogue, to be sorted among those of others. Only these become objects: ten thousand of them for each
    key that is typed would keep the collector of garbage busy, which stops the whole node."""
    order = {at: (_LAST if entries[at].withdrawn else 0.0) - rank for at, rank in ranks.items()}
    return [(order[at], number, at) for at in sorted(sorted(order), key=order.__getitem__)[:count]]


def _fits(entry: Entry, has: frozenset[str], wanted: Wanted) -> bool:
    if wanted.only_ready and not has.issuperset(entry.wants):
        return False
    return all(each in entry.systems for each in wanted.systems) and all(
        each in entry.tags for each in wanted.tags
    )


def _counted(counts: Mapping[str, int]) -> list[dict[str, Any]]:
    first = heapq.nsmallest(facets_max, counts.items(), key=lambda each: (-each[1], each[0]))
    return [{"name": name, "count": count} for name, count in first]


def _card(of: Opened, entry: Entry, has: frozenset[str]) -> dict[str, Any]:
    lacking = [each.partition(" ") for each in entry.wants if each not in has]
    return entry.card_object() | {
        "catalogue": of.name,
        "signer": of.signer,
        "withdrawn": entry.withdrawn or None,
        "ready": not lacking,
        "missing": [{"kind": kind, "name": name} for kind, _, name in lacking],
    }


def _whole(found: Found, has: frozenset[str]) -> dict[str, Any]:
    template = found.template()
    try:
        parameters = parameters_of(template)
    except TemplateInvalid as error:  # another release has taken it
        raise NotFound(f"this version cannot read {found.catalogue}/{template.name}: {error}") from None
    return _card(found.of, found.entry, has) | {
        "workflow": template.workflow,
        "readme": template.readme,
        "parameters": parameters,
        "samples": template.samples,
        "schedule": template.about.schedule,
        "python": template.python,
    }


async def _had_by(call: Call) -> frozenset[str]:
    tenant, vault = call.caller.tenant, call.node.vault
    await vault.catch_up(tenant)
    return had(
        pins=await call.node.catalog.shelf(),
        connection_types=types_in(vault.rows_of(tenant)).values(),
        python=(each["name"] for each in call.node.step_types()),
    )
