"""Tests template search: words, prefixes, plurals, synonyms, facets and readiness."""

from __future__ import annotations

from typing import Any

import pytest

from node.features.templates.folder import built_in_files
from node.features.templates.format.packed import available_prerequisites, pack_catalogue
from node.features.templates.gallery import LoadedCatalogue
from node.features.templates.gallery_pages import TemplateFilter, search_page
from node.features.templates.render import TemplateMatches
from node.features.templates.storage import CatalogueManifest
from tests.features.templates.catalogue_rig import REPORT, files_of

CALLER = {
    "language": "2",
    "nodes": [{"id": "call", "type": "sub_workflow", "data": {"workflow_id": "weekly"}}],
}


def opened(name: str, *templates: dict[str, bytes]) -> LoadedCatalogue:
    return LoadedCatalogue(
        name,
        None,
        CatalogueManifest(
            pack_catalogue({path: each[path] for each in templates for path in each})[0], [], []
        ),
    )


AMONG = [
    opened(
        "team",
        files_of(
            "weekly",
            REPORT,
            title="New orders into an Excel file",
            description="One row each.",
            tags=["Data"],
        ),
        files_of(
            "caller", CALLER, title="Every Monday", description="Starts the export of orders.", tags=["data"]
        ),
        files_of("archive", title="Orders, orders", withdrawn="It loses some.", tags=["data", "old"]),
    ),
    opened("other", files_of("cafe", title="Café queries"), files_of("staff", title="A new colleague")),
]


def page(text: str = "", has: frozenset[str] = frozenset(), **wanted: Any) -> TemplateMatches:
    return search_page(AMONG, has, TemplateFilter(text, **wanted))


def names(text: str = "", **more: Any) -> list[str]:
    return [each["name"] for each in page(text, **more)["templates"]]


@pytest.mark.parametrize(
    "text", ["new rows spreadsheet", "NEW row to the sheets", "new rows spreads", "exc", "sql"]
)
def test_plurals_synonyms_and_prefixes_match(text: str):
    assert names(text) == ["weekly"]
    assert not page(text)["partial"]


def test_accents_and_the_plural_of_y_make_no_difference():
    assert names("cafe query") == names("CAFÉS queries") == ["cafe"]


def test_the_title_counts_for_more_than_the_description_and_withdrawn_ones_come_last():
    assert names("order") == ["weekly", "caller", "archive"]


def test_without_a_full_match_the_best_matches_are_shown_as_partial():
    assert names("new excel zebra") == ["weekly", "staff"]
    assert page("new excel zebra")["partial"]
    assert (page("zebra")["total"], page("zebra")["partial"]) == (0, False)


def test_facets_count_what_is_found_and_narrow_it():
    facets = page("order")["facets"]
    assert facets["tags"] == [{"name": "data", "count": 3}, {"name": "old", "count": 1}]
    assert [each["name"] for each in facets["systems"]] == ["postgres", "tables"]
    assert names(systems=frozenset({"postgres", "tables"})) == ["weekly"]
    assert names(tags=frozenset({"data", "old"})) == ["archive"]


def test_pages_together_have_each_template_once():
    pages = [page(begin=begin, end=begin + 2) for begin in (0, 2, 4)]
    assert [each["name"] for one in pages for each in one["templates"]] == names()
    assert [one["next_cursor"] for one in pages] == ["2", "4", None]


def test_a_template_is_ready_with_its_packages_and_connections_and_those_of_what_it_calls():
    pins = ["thaiyyal-postgres==1.0", "thaiyyal-tables==2.0"]
    without = available_prerequisites(pins=pins, connection_types=["http"], python=())
    assert names("order", has=without, only_ready=True) == ["archive"]
    assert page("monday", has=without)["templates"][0]["missing"] == [
        {"kind": "connection", "name": "postgres"}
    ]
    assert (
        len(
            names(
                "order",
                has=available_prerequisites(pins=pins, connection_types=["postgres"], python=()),
                only_ready=True,
            )
        )
        == 3
    )


def test_all_built_in_templates_load_and_spreadsheet_finds_the_excel_template():
    built_in = opened("built-in", built_in_files())
    assert built_in.manifest.contents.left_out == {}
    assert (
        search_page([built_in], frozenset(), TemplateFilter("new rows spreadsheet"))["templates"][0]["name"]
        == "orders-to-sheet"
    )
