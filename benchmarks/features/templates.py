"""Measures search in a catalogue of 10,000 templates, with one request per keystroke.

    python -m benchmarks.features.templates [--templates 10000] [--rounds 3]

- node: `GET /v1/templates?q=…` on a real node, with ranking, facets, and 50 cards
- index: the CPU time of the same search without HTTP
- scan: a baseline that looks for each word in every template's lowercase text in memory, without synonyms or ranking

Search keeps up with a fast typist if p95 is under 100 ms. The texts use the words of the built-in templates and 20,000
random words, with a Zipf distribution. The workflows are the built-in ones.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import string
from collections import Counter
from collections.abc import Callable
from itertools import accumulate
from time import perf_counter, process_time
from typing import Any, Final

import aiohttp
import msgspec

from benchmarks.harness.node_under_test import running_nodes
from benchmarks.harness.report import latency_figures, machine, print_table, process_use
from node.features.templates.folder import built_in_files
from node.features.templates.format.packed import pack_catalogue
from node.features.templates.format.search import words_in
from node.features.templates.gallery import LoadedCatalogue
from node.features.templates.gallery_pages import TemplateFilter, search_page
from node.features.templates.storage import CatalogueManifest
from thaiyyal._transport.credentials import find_local_access
from thaiyyal.client import Client

QUERIES: Final = ("new rows spreadsheet", "mail attachments s3", "invoice approval", "kafka to database")
TYPED: Final = [query[:end] for query in QUERIES for end in range(len(query) + 1)]


def catalogue_of(count: int) -> dict[str, bytes]:
    """Generate a deterministic catalogue of `count` templates."""
    chance, built_in = random.Random(1), built_in_files()
    workflows = [
        json.dumps(json.loads(content), separators=(",", ":")).encode()
        for path, content in built_in.items()
        if path.endswith("/workflow.json")
    ]
    abouts = [json.loads(content) for path, content in built_in.items() if path.endswith("/template.json")]
    real = Counter(
        word for each in abouts for word in words_in(f"{each['title']} {each.get('description', '')}")
    )
    words = [word for word, _ in real.most_common()]
    words += ["".join(chance.choices(string.ascii_lowercase, k=chance.randint(4, 10))) for _ in range(20_000)]
    weights = list(accumulate(1 / rank for rank in range(1, len(words) + 1)))

    def text(length: int) -> str:
        return " ".join(chance.choices(words, cum_weights=weights, k=length))

    files = {}
    for number in range(count):
        about = {"title": text(6), "description": text(25), "tags": chance.sample(words[20:220], 3)}
        files[f"t{number}/template.json"] = json.dumps(about).encode()
        files[f"t{number}/workflow.json"] = chance.choice(workflows)
    return files


def timed(find: Callable[[str], Any], rounds: int) -> dict[str, float]:
    """Return percentiles of the CPU time per keystroke."""
    seconds = []
    for text in TYPED * rounds:
        began = process_time()
        find(text)
        seconds.append(process_time() - began)
    return latency_figures(seconds)


def without_a_node(files: dict[str, bytes], rounds: int) -> list[tuple[str, Any]]:
    """Measure the index and the baseline in this process."""
    contents, _ = pack_catalogue(files)
    assert not contents.left_out, contents.left_out
    among = [LoadedCatalogue("big", None, CatalogueManifest(contents, [], []))]
    cards = [each.card_object() for each in contents.entries]
    texts = [
        " ".join([c["name"], c["title"], c["description"], *c["tags"], *c["needs"]["systems"]]) for c in cards
    ]

    def scan(query: str) -> bytes:
        words = query.lower().split()
        found = [card for card, text in zip(cards, texts, strict=True) if all(word in text for word in words)]
        tags = Counter(tag for card in found for tag in card["tags"])
        systems = Counter(system for card in found for system in card["needs"]["systems"])
        return msgspec.json.encode([found[:50], tags.most_common(50), systems.most_common(50)])

    return [
        (
            "index",
            timed(
                lambda text: msgspec.json.encode(search_page(among, frozenset(), TemplateFilter(text))),
                rounds,
            ),
        ),
        ("scan (baseline)", timed(scan, rounds)),
    ]


async def at_a_node(files: dict[str, bytes], rounds: int) -> list[tuple[str, Any]]:
    """Measure adding the catalogue to a real node and searching it."""
    async with running_nodes(nodes=1, data_parent=None, slots="1") as node:
        address = f"http://{node.host}:{node.port}"
        async with Client(address) as client:
            began = perf_counter()
            added = await client.catalogues.add("big", "made up", files=files)
            add_s = perf_counter() - began
        access, seconds = find_local_access(address), []
        headers = {"Authorization": f"Bearer {access.token}"} if access else {}
        async with aiohttp.ClientSession(address, headers=headers, raise_for_status=True) as session:
            for text in TYPED * rounds:
                began = perf_counter()
                async with session.get("/v1/templates", params={"q": text}) as answer:
                    await answer.read()
                seconds.append(perf_counter() - began)
        return [
            ("node", latency_figures(seconds)),
            (
                "add",
                {
                    "templates": added.templates,
                    "mib": round((added.bytes or 0) / 2**20),
                    "s": round(add_s, 1),
                },
            ),
            ("node_rss_mib", process_use(node.pids[0]).rss_bytes >> 20),
        ]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--templates", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=3)
    given = parser.parse_args()
    files = catalogue_of(given.templates)
    rows = [*asyncio.run(at_a_node(files, given.rounds)), *without_a_node(files, given.rounds)]
    print_table("machine", list(machine().items()))
    print_table(f"{len(TYPED)} keys in {given.templates:,} templates", rows)


if __name__ == "__main__":
    main()
