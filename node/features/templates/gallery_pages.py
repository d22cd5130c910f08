"""Builds the gallery's responses: a page of cards with facets, and the details of one template."""

from __future__ import annotations

import asyncio
import heapq
from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import chain
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from node.api.responses.replies import as_json
from node.coordinator.state.resources.connections import types_in
from node.errors import NotFound
from node.features.templates.format.packed import CatalogueEntry, available_prerequisites
from node.features.templates.format.parameters import parameters_of
from node.features.templates.format.search import WORD_SCORE, query_words, query_words_max, search
from node.features.templates.format.template import TemplateInvalid
from node.features.templates.gallery import GalleryTemplate, LoadedCatalogue, catalogues_for, template_for
from node.features.templates.render import TemplateFacet, TemplateMatches

if TYPE_CHECKING:
    from node.api.call import Call

facets_max: Final = 50
"""The number of values returned per facet. The most frequent ones are chosen."""
_WITHDRAWN_PENALTY: Final = WORD_SCORE * (query_words_max + 1)


class TemplateFilter(NamedTuple):
    """A gallery search. A template must have all `systems` and `tags`. `begin` and `end` select the page."""

    text: str = ""
    systems: frozenset[str] = frozenset()
    tags: frozenset[str] = frozenset()
    only_ready: bool = False
    begin: int = 0
    end: int = 50


async def search_response(call: Call, catalogue: str, search_filter: TemplateFilter) -> bytes:
    """Return a page of search results as JSON. Raises `NotFound` for an unknown catalogue."""
    catalogues, available = await catalogues_for(call, catalogue), await _available_to(call)
    return await asyncio.to_thread(lambda: as_json(search_page(catalogues, available, search_filter)))


async def template_response(call: Call, catalogue: str, name: str) -> bytes:
    """Return a template's details as JSON. Raises the same errors as `template_for`."""
    found, available = await template_for(call, catalogue, name), await _available_to(call)
    return await call.server.bodies.decode(
        sum(map(len, found.files.values())), lambda: as_json(_template_details(found, available))
    )


def search_page(
    catalogues: Sequence[LoadedCatalogue], available: frozenset[str], search_filter: TemplateFilter
) -> TemplateMatches:
    """Return a page of the templates that match all words or, if there are none, some of the words.

    The best matches come first, and withdrawn templates last.
    """
    words, entries = query_words(search_filter.text), [each.manifest.contents.entries for each in catalogues]
    ranks = search([each.manifest.contents.words for each in catalogues], words)
    if search_filter.systems or search_filter.tags or search_filter.only_ready:
        ranks = [
            {
                at: rank
                for at, rank in own.items()
                if _matches_filter(entries[number][at], available, search_filter)
            }
            for number, own in enumerate(ranks)
        ]
    least = WORD_SCORE * len(words)
    full_matches = [{at: rank for at, rank in own.items() if rank >= least} for own in ranks]
    ranks = full_matches if any(full_matches) else ranks
    found = [entries[number][at] for number, own in enumerate(ranks) for at in own]
    first = sorted(
        each
        for number, own in enumerate(ranks)
        for each in _top_matches(number, entries[number], own, search_filter.end)
    )
    return {
        "templates": [
            _card(catalogues[number], entries[number][at], available)
            for _, number, at in first[search_filter.begin : search_filter.end]
        ],
        "total": len(found),
        "partial": bool(found) and not any(full_matches),
        "facets": {
            "systems": _facet_counts(Counter(chain.from_iterable([each.systems for each in found]))),
            "tags": _facet_counts(Counter(chain.from_iterable([each.tags for each in found]))),
            "catalogues": _facet_counts(
                {each.name: len(own) for each, own in zip(catalogues, ranks, strict=True) if own}
            ),
        },
        "next_cursor": str(search_filter.end) if search_filter.end < len(found) else None,
    }


def _top_matches(
    number: int, entries: list[CatalogueEntry], ranks: dict[int, float], count: int
) -> list[tuple[float, int, int]]:
    """Return sort keys for the best `count` matches of one catalogue, to merge with those of other catalogues.

    Tuples are created only for these. Ten thousand per keystroke would trigger garbage collections, which pause the
    whole node.
    """
    order = {at: (_WITHDRAWN_PENALTY if entries[at].withdrawn else 0.0) - rank for at, rank in ranks.items()}
    return [(order[at], number, at) for at in sorted(sorted(order), key=order.__getitem__)[:count]]


def _matches_filter(entry: CatalogueEntry, available: frozenset[str], search_filter: TemplateFilter) -> bool:
    if search_filter.only_ready and not available.issuperset(entry.wants):
        return False
    return all(each in entry.systems for each in search_filter.systems) and all(
        each in entry.tags for each in search_filter.tags
    )


def _facet_counts(counts: Mapping[str, int]) -> list[TemplateFacet]:
    first = heapq.nsmallest(facets_max, counts.items(), key=lambda each: (-each[1], each[0]))
    return [{"name": name, "count": count} for name, count in first]


def _card(of: LoadedCatalogue, entry: CatalogueEntry, available: frozenset[str]) -> dict[str, Any]:
    missing = [each.partition(" ") for each in entry.wants if each not in available]
    return entry.card_object() | {
        "catalogue": of.name,
        "signer": of.signer,
        "withdrawn": entry.withdrawn or None,
        "ready": not missing,
        "missing": [{"kind": kind, "name": name} for kind, _, name in missing],
    }


def _template_details(found: GalleryTemplate, available: frozenset[str]) -> dict[str, Any]:
    template = found.template()
    try:
        parameters = parameters_of(template)
    except TemplateInvalid as error:  # a different release accepted it
        raise NotFound(f"this version cannot read {found.catalogue}/{template.name}: {error}") from None
    return _card(found.loaded_catalogue, found.entry, available) | {
        "workflow": template.workflow,
        "readme": template.readme,
        "parameters": parameters,
        "samples": template.samples,
        "schedule": template.about.schedule,
        "python": template.python,
    }


async def _available_to(call: Call) -> frozenset[str]:
    tenant, vault = call.caller.tenant, call.node.vault
    await vault.catch_up(tenant)
    packages = await call.node.catalog.current()
    packaged_steps = [step for each in packages.values() for step in each.steps]
    return available_prerequisites(
        pins=packages,
        connection_types=types_in(vault.rows_of(tenant)).values(),
        python=[*(each["name"] for each in call.node.step_types()), *packaged_steps],
    )
