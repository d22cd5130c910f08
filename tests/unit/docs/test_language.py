"""The language reference is complete and current, and its examples and those of the guides run."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from typing import Any

import pytest

from node.authorization.caller import Caller, acting_as
from node.language import codec
from node.language.errors import WorkflowError
from node.language.loading.loader import load
from node.language.loading.source import read_source
from node.language.plan import compile_plan
from node.language.steps.base import StepType
from node.language.steps.registry import V1_STEP_TYPES
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionScope
from node.language.v2.step_types import SHAPES
from node.language.values import from_json, to_json
from tests.support.rigs.language_v2_rig import output, v2
from tests.support.step_driver import run_local
from tools.docs.tables import DOCS, PAGES, REFERENCE, TABLES, renewed

TEXT = "\n".join(page.read_text() for page in PAGES)
OWN = {
    name: StepType(name, (), effect, lambda *_: None, needs_data=False)
    for name, effect in (("charge_card", "write"), ("count_tables", "read"))
}

_SNIPPET = re.compile(
    r"<!-- (runs|loads)(?:: (.*?))? -->\n```(json|yaml)(?: title=\S+)?\n(.*?)```", re.DOTALL
)
_MARKER = re.compile(
    r"(?:inputs=(?P<inputs>.*?) )?(?:signal (?P<signal>\S+)=(?P<payload>.*?) )?(?P<how>gives|fails) (?P<what>.*)"
)
_EXPRESSIONS = re.compile(r"<!-- expressions: (.*?) -->\n\|.*?\n\| --- .*?\n((?:\|.*\n)+)")


@dataclass
class Snippet:
    kind: str
    marker: str
    payload: Any


GUIDES = [
    page for folder in ("guides", "operations", "security") for page in sorted((DOCS / folder).glob("*.md"))
]
TEXTS = [page.read_text() for page in (*PAGES, *GUIDES)]
SNIPPETS = [
    Snippet(kind, marker, read_source(block, form).value)
    for text in TEXTS
    for kind, marker, form, block in _SNIPPET.findall(text)
]
ROWS = [
    (
        json.loads(given),
        *[cell.strip().strip("`").replace("\\|", "|") for cell in re.split(r"(?<!\\)\|", row)[1:3]],
    )
    for given, rows in _EXPRESSIONS.findall(TEXT)
    for row in rows.splitlines()
]


def test_every_workflow_code_block_has_a_test_annotation() -> None:
    """A block with a title needs none, because it is a file that the commands of its guide use."""
    others = _SNIPPET.sub("", "\n".join(TEXTS))
    blocks = re.findall(r"```(?:json|yaml)\n(.*?)```", others, re.DOTALL)
    workflows = [block for block in blocks if re.search(r'"nodes"|^nodes:', block, re.MULTILINE)]
    assert len(SNIPPETS) > 12
    assert workflows == []


def test_the_overview_links_to_every_page() -> None:
    overview, *pages = PAGES
    linked = re.findall(r"\]\(([\w-]+\.md)\)", overview.read_text())
    assert set(linked) == {page.name for page in pages}


def test_the_tables_are_current() -> None:
    assert set(re.findall(r"<!-- table: (\w+) -->", TEXT)) == set(TABLES)
    assert renewed(TEXT) == TEXT, "run: python -m tools.docs.tables"


def test_the_result_of_every_type_is_described() -> None:
    results = (REFERENCE / "step-types.md").read_text().partition("\n## Results")[2].partition("\n## ")[0]
    assert {name for name in SHAPES if f"`{name}`" not in results} == set()


@pytest.mark.parametrize("snippet", SNIPPETS, ids=lambda snippet: snippet.payload["nodes"][-1]["id"])
async def test_a_snippet_does_what_the_document_says(snippet: Snippet) -> None:
    plan = compile_plan(load(snippet.payload, registry={**V1_STEP_TYPES, **OWN}))
    if snippet.kind == "loads":
        return
    marker = _MARKER.fullmatch(snippet.marker)
    assert marker is not None, snippet.marker
    inputs = json.loads(marker["inputs"] or "{}")
    if plan.language_version == 1:
        result = run_local(plan, {name: from_json(value) for name, value in inputs.items()})
        failed, got = result.error, to_json(result.final_output)
    else:
        async with v2() as node:
            view = await node.start(snippet.payload, inputs)
            if marker["signal"]:
                value = codec.encode(from_json(json.loads(marker["payload"])))
                with acting_as(Caller("local:ann", "default", "operator", "local")):
                    await node.engine.signals.send(view.id, marker["signal"], value)
            view = await node.end(view.id)
            failed, got = view.error, output(view)
    if marker["how"] == "fails":
        assert failed is not None
        assert failed.code == marker["what"]
    else:
        assert failed is None, failed
        assert got == json.loads(marker["what"])


@pytest.mark.parametrize(("given", "text", "expected"), ROWS, ids=[row[1] for row in ROWS])
def test_an_expression_of_the_document_has_the_value_it_says(given: Any, text: str, expected: str) -> None:
    value = from_json(given)
    scope = ExpressionScope({"input": value, "item": value}, current=value)
    if expected.startswith("error"):
        with pytest.raises((ValueError, WorkflowError)):
            compile_expression(text).evaluate(scope)
    else:
        assert to_json(compile_expression(text).evaluate(scope)) == json.loads(expected)


def test_the_document_has_expressions_to_check() -> None:
    assert len(ROWS) > 30
