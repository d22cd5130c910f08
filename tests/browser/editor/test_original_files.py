"""Opens the original Thaiyyal editor's examples, adds a step, saves, and compares with the recorded results.

CI runs one example in 25, and `THAIYYAL_SOAK=1` runs all. The saved workflow runs in this process with the settings of
its recording, because many examples name external hosts and were recorded without permission to call them.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Any

import pytest

from tests.browser.conftest import Scene
from tests.browser.editor.test_canvas import downloaded, open_file, step
from tests.conformance.cases import Case, fill_in, load_family, missing_reason
from tests.conformance.local import LocalRunner

playwright = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
Page = playwright.Page
expect = playwright.expect

SOAK = bool(os.environ.get("THAIYYAL_SOAK"))
PARTS = 25
MISSING = missing_reason("examples")
pytestmark = [
    pytest.mark.shard("editor-files"),
    pytest.mark.timeout(300),
    pytest.mark.skipif(MISSING is not None, reason=str(MISSING)),
]

NEW = "renderer"
"""The type of the added step, which passes its input through."""
SERVER = "recorded.invalid"
"""Replaces the placeholder of a recording's server, which the editor would take for a template."""
AMBIGUOUS = {"ui/example-4+served", "ui/example-10+served"}
"""The examples that could be meant for either language version, and so must state theirs."""


def last_of(case: Case) -> str:
    """Return the step to append to: the one that fails, or the one whose result is the workflow's output."""
    nodes, recorded = case.workflow["nodes"], case.expect
    if not recorded["ok"]:
        return str(recorded["node"])
    sources = {edge["source"] for edge in case.workflow["edges"]}
    ran = [node for node in nodes if node["id"] in recorded["node_results"]]
    plain = [node["id"] for node in ran if node.get("type") not in ("condition", "switch")]
    ends = [one for one in plain if one not in sources]
    ends = [one for one in ends if recorded["node_results"][one] == recorded["final_output"]]
    return str((ends or plain)[-1])


def add_step_and_save(page: Page, studio: Scene, case: Case, name: str) -> dict[str, Any]:
    """Add a step and return the saved workflow. If the editor reports it as invalid, download it instead."""
    if "#/editor" not in page.url:
        page.goto("/#/editor")
    open_file(page, case.workflow)
    expect(step(page, NEW)).to_have_count(0)  # the previous example's step is gone
    expect(page.locator(".react-flow__node")).to_have_count(len(case.workflow["nodes"]))
    step(page, last_of(case)).press("Space")  # steps overlap in some files
    page.get_by_role("complementary", name="Types of steps").get_by_role(
        "button", name=NEW, exact=True
    ).click()
    expect(page.get_by_label(f"Edge from {last_of(case)} to {NEW}")).to_be_attached()
    verdict = page.locator(".verdict[aria-busy=false]")
    expect(verdict).to_be_visible()
    if verdict.locator(".status.is-failed").count():
        assert not case.expect["ok"], f"{case.id}: {verdict.inner_text()}"
        return dict(json.loads(downloaded(page)))
    page.get_by_role("button", name="Save…").click()
    page.get_by_role("dialog").get_by_label("Workflow ID", exact=True).fill(name)
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page).to_have_url(re.compile(f"/workflows/{name}"))
    with studio.cluster.client() as client:
        return dict(client.get_workflow(name).payload)


def check_preserved(case: Case, saved: dict[str, Any]) -> None:
    *nodes, node = saved["nodes"]
    *edges, edge = saved["edges"]
    placed = [
        {"position": now["position"]} | was for was, now in zip(case.workflow["nodes"], nodes, strict=True)
    ]
    assert saved | {"nodes": nodes, "edges": edges} == case.workflow | {"nodes": placed}, case.id
    assert node.keys() == {"id", "type", "data", "position"}
    assert node["data"]["label"] == node["id"]
    assert edge.keys() == {"id", "source", "target", "sourceHandle", "targetHandle"}
    assert edge["id"] not in [other.get("id") for other in edges]


async def differences(case: Case, saved: dict[str, Any]) -> list[str]:
    recorded = dict(case.expect)
    if recorded["ok"]:
        results = recorded["node_results"]
        recorded["node_results"] = results | {saved["nodes"][-1]["id"]: results[last_of(case)]}
    saved = json.loads(json.dumps(saved).replace(SERVER, "{{server_addr}}"))
    runner = LocalRunner("segments")
    try:
        return await runner.run(replace(case, workflow=saved, expect=recorded))
    finally:
        await runner.close()


@pytest.mark.parametrize("part", range(PARTS if SOAK else 1))
def test_an_example_with_an_added_step_is_otherwise_unchanged_and_gives_its_recorded_result(
    editor: Page, studio: Scene, part: int
) -> None:
    with ThreadPoolExecutor(1) as beside:  # Playwright owns this thread's event loop
        for number, example in enumerate(load_family("examples")[part::PARTS]):
            text = fill_in(json.dumps(example.workflow), f"http://{SERVER}")
            case = replace(example, workflow=json.loads(text))
            if case.id in AMBIGUOUS:
                case = replace(case, workflow=case.workflow | {"language": 1})
            saved = add_step_and_save(editor, studio, case, f"original-{part}-{number}")
            check_preserved(case, saved)
            assert not beside.submit(asyncio.run, differences(case, saved)).result(), case.id
