"""Tests that empty pages offer a next action, and only the actions that the user's role allows."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, expect

from tests.browser.conftest import Scene
from tests.browser.support.users import TenantUsers, logged_in_users

pytestmark = pytest.mark.timeout(180)

_TENANTS = itertools.count(1)


@pytest.fixture
def people(browser: Browser, studio: Scene) -> Iterator[TenantUsers]:
    with logged_in_users(browser, studio, f"empty-{next(_TENANTS)}") as users:
        yield users


def test_only_an_author_is_offered_to_create_a_workflow(people: TenantUsers) -> None:
    for name, actions in ("art", ["View workflows", "Create workflow"]), ("fay", ["View workflows"]):
        expect(people.page(name).locator(".empty .actions").get_by_role("link")).to_have_text(actions)


def test_an_execution_is_compared_with_the_latest_one_in_one_click(people: TenantUsers) -> None:
    first, _, latest = (people.client.start(workflow_id="payout").id for _ in range(3))
    page = people.page("fay")
    page.goto(f"/#/executions/{first}?tab=compare")
    page.get_by_role("button", name="Compare with latest execution").click()
    expect(page.get_by_label("Compare with")).to_have_value(latest)
    expect(page.get_by_role("columnheader", name=latest[-10:])).to_be_visible()


def test_a_tenant_user_sees_circuit_breakers_without_the_queues_of_the_cluster(people: TenantUsers) -> None:
    page = people.page("otto")
    page.goto("/#/queues")
    expect(page.get_by_text("No recent calls to external services")).to_be_visible()
    expect(page.get_by_role("heading", level=1)).to_have_text(["Circuit breakers"])
    expect(page.get_by_role("alert")).to_have_count(0)
