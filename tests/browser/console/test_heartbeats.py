"""Tests the progress of a running step on the execution page."""

from __future__ import annotations

import pytest
from playwright.sync_api import Page, expect

from tests.browser.conftest import Scene
from tests.browser.support.page_checks import check_page
from tests.support.code_packages import deploy

pytestmark = [pytest.mark.shard("console-insights"), pytest.mark.smoke]

axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="axe is not installed")

SOURCE = """\
import asyncio
from thaiyyal import StepContext, step_type, workflow

@step_type("copy_rows", effect="read")
async def copy_rows(ctx: StepContext) -> None:
    for copied in range(1, 1000):
        ctx.heartbeat({"table": "<img src=x>", "copied": copied})
        await asyncio.sleep(0.2)

@workflow
async def backup(ctx):
    await ctx.call(copy_rows)
"""


def test_the_heartbeat_of_a_running_step_is_shown_and_updated_until_the_step_ends(
    editor: Page, studio: Scene
) -> None:
    page = editor
    with studio.cluster.client() as client:
        deploy(client, SOURCE, module="backups")
        execution = client.start(workflow_id="backup")
        page.goto(f"/#/executions/{execution.id}")
        reasons = page.get_by_role("status", name="Wait reasons")
        expect(reasons).to_contain_text('"copied":')
        reasons.get_by_role("button", name="copy_rows").click()
        progress = page.get_by_role("region", name="heartbeat of copy_rows")
        expect(progress).to_contain_text("<img src=x>")
        expect(progress).not_to_have_text(progress.text_content())
        page.evaluate(axe.Axe().axe_script)
        check_page(page)

        client.cancel(execution.id)
        expect(progress).to_have_count(0)
        expect(reasons).to_have_count(0)
