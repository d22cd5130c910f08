"""Tests that one access rule covers every manual intervention, and that reports list them all."""

from __future__ import annotations

import csv
import io
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

import aiohttp
import pytest

from node.features.audit.compliance.evidence_collector import collect_evidence
from node.features.audit.compliance.report import ReportEvidence, ReportPeriod, build_report
from node.features.audit.compliance.signed_files import render_report_files
from node.features.executions.explanations.why import explain_execution
from node.features.graphql.background import GraphqlResolverService
from tests.support.rigs.approvals_rig import approvals_node, request_as, token
from tests.support.rigs.classified_data import flow, step
from tests.waiting import until

pytestmark = pytest.mark.shard("audit")

RULE = """
@id("interventions") @agree("1 of group:finance") @urgent("1m")
forbid (principal, action == Action::"executions:operate", resource) when { context.intervention };
"""
GUEST = """
permit (principal == User::"gus", action in [Action::"executions:read", Action::"executions:operate"], resource);
"""
ADMIN, OPERATOR, APPROVER = "root admins", "otto operators", "fay finance"
AMOUNT = step("amount", "expression", expression="inputs.amount")
WORKFLOWS = {
    "pays": flow(AMOUNT, step("pay", "expression", expression="input"), edges="amount>pay"),
    "fails": flow(AMOUNT, step("pay", "expression", expression="1 / input"), edges="amount>pay"),
    "stuck": flow(
        AMOUNT,
        step("pay", "expression", {"policy": {"on_exhausted": "dead_letter"}}, expression="1 / input"),
        edges="amount>pay",
    ),
    "waits": flow(step("pay", "wait_signal", name="go")),
}


class Intervention(NamedTuple):
    """One intervention as a REST call and as a GraphQL mutation. Its entry in a report must contain `name`."""

    kind: str
    path: str
    body: dict | None
    mutation: str
    name: str


class Shop:
    """A node with executions in each state in which an operator can intervene."""

    def __init__(self, node):
        self.node, self.leader = node, node.v2.engine

    async def call(self, who, path, body=None, method="POST"):
        status, answer = await request_as(self.node, who, method, path, body)
        assert status < 300, answer
        return answer

    async def put_rules(self, text):
        await self.call(ADMIN, "/v1/access/rules", {"text": text}, "PUT")

    async def start(self, workflow, wait_s=0):
        body = {"workflow_id": workflow, "inputs": {"amount": 0}, "wait_s": wait_s}
        return (await self.call(OPERATOR, "/v1/executions", body))["id"]

    async def at_breakpoint(self):
        id = await self.start("pays")
        await self._until_reason(id, "breakpoint")
        return id

    async def waiting(self):
        id = await self.start("waits")
        await self._until_reason(id, "signal")
        return id

    async def dead_letter(self):
        id = await self.start("stuck")
        dead_letters = lambda: list(self.leader.state.deadletters.of_execution(id))  # noqa: E731
        await until(dead_letters, what="the dead letter")
        return id, f"dl-{dead_letters()[0].number}"

    async def _until_reason(self, id, code):
        async def has_reason():
            return any(code in reason.code for reason in (await explain_execution(self.leader, id)).reasons)

        await until(has_reason, what=code)

    async def interventions(self):
        """Prepare each kind of intervention, and yield the calls that make it."""
        id = await self.at_breakpoint()
        mutation = f'continueExecution(id: "{id}", input: 999999)'
        yield Intervention("edited_input", f"executions/{id}/continue", {"input": 999_999}, mutation, id)
        for id in (await self.waiting(), await self.start("fails", wait_s=20)):
            mutation = f'skipStep(id: "{id}", step: "pay", value: 1)'
            yield Intervention("skip", f"executions/{id}/steps/pay/skip", {"value": 1}, mutation, id)
        for part in ("results", "inputs"):
            body = {"from_step": "pay", part: {"amount": 1}}
            mutation = f'forkExecution(id: "{id}", fromStep: "pay", {part}: {{amount: 1}})'
            yield Intervention("changed_fork", f"executions/{id}/fork", body, mutation, id)
        for kind, action, body, argument in (
            ("edited_input", "redrive", {"input": 1}, "input: 1"),
            ("supplied_result", "resolve", {"value": 1}, "value: 1"),
            ("purge", "purge", None, ""),
        ):
            id, dead_letter = await self.dead_letter()
            mutation = f'{action}DeadLetter(id: "{dead_letter}" {argument})'
            yield Intervention(kind, f"dead-letters/{dead_letter}/{action}", body, mutation, id)
        await self.dead_letter()
        await self.dead_letter()
        yield Intervention(
            "purge", "dead-letters:purge", {"all": True}, "purgeDeadLetters(all: true)", "batch of 2"
        )
        await self.call(ADMIN, "/v1/workflows", {"id": "waits", "workflow": WORKFLOWS["pays"]})
        mutation = 'startMigration(id: "waits", from: 1, to: 2)'
        yield Intervention("migration", "workflows/waits/migrations", {"from": 1, "to": 2}, mutation, "waits")

    async def by_rest(self, intervention):
        """Make the intervention through its route, and return the ID of its change request, if it has one."""
        return (await self.call(OPERATOR, f"/v1/{intervention.path}", intervention.body)).get("request")

    async def by_graphql(self, intervention):
        """Make the intervention through GraphQL, and return the ID of its change request, if it has one."""
        query = f"mutation {{ {intervention.mutation} {{ __typename }} }}"
        errors = (await self.call(OPERATOR, "/v1/graphql", {"query": query})).get("errors")
        return errors[0]["extensions"]["request"] if errors else None

    async def report(self):
        today = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
        days = (int((today + timedelta(days=days)).timestamp()) * 1000 for days in (-1, 2))
        period = ReportPeriod("default", *days)
        while not isinstance(gathered := await collect_evidence(self.leader, period), ReportEvidence):
            pass
        return build_report("soc2", "c", period, gathered)


async def prepare_shop(node):
    shop = Shop(node)
    for id, workflow in WORKFLOWS.items():
        await shop.call(ADMIN, "/v1/workflows", {"id": id, "workflow": workflow})
    await shop.call(OPERATOR, "/v1/breakpoints", {"workflow_id": "pays", "step": "pay"})
    return shop


@pytest.fixture
async def shop(tmp_path):
    graphql = GraphqlResolverService("c")  # Its process starts only with the first GraphQL request.
    async with approvals_node(tmp_path, graphql=graphql) as node:
        yield await prepare_shop(node)
        await graphql.close()


def results(report):
    checks = (check for check in report.checks if check.id in ("skips-agreed", "edits-agreed"))
    return {check.id: (check.result, check.looked_at, check.exceptions_count) for check in checks}


async def test_every_intervention_without_a_second_person_is_an_exception_in_every_format(shop):
    expected = []
    async for each in shop.interventions():
        assert await shop.by_rest(each) is None
        expected.append((each.kind, each.name))
    report = await shop.report()
    assert results(report) == {"skips-agreed": ("exceptions", 4, 4), "edits-agreed": ("exceptions", 6, 6)}
    for listed, (kind, name) in zip(report.interventions, expected, strict=True):
        assert (listed.kind, listed.who, listed.approved_by) == (kind, "jwt:otto", [])
        assert name in listed.what
        if kind == "changed_fork":
            assert (await shop.leader.executions.find(listed.execution)).id != name
        else:
            assert listed.execution == (None if name in ("batch of 2", "waits") else name)
    files = render_report_files(report)
    for file in ("index.html", "interventions.csv", "exceptions.csv", "oscal.json", "report.json"):
        assert all(name in files[file] for _, name in expected), file
        assert "999999" not in files[file]


@pytest.mark.parametrize("intervene", [Shop.by_rest, pytest.param(Shop.by_graphql, marks=pytest.mark.slow)])
async def test_one_rule_requires_a_second_person_for_every_intervention(shop, intervene):
    await shop.put_rules(RULE)
    kinds = []
    async for each in shop.interventions():
        request = await intervene(shop, each)
        assert request is not None, each
        assert (await shop.call(APPROVER, f"/v1/decisions/{request}/agree"))["status"] == "done", each
        kinds.append(each.kind)
    report = await shop.report()
    assert results(report) == {"skips-agreed": ("holds", 4, 0), "edits-agreed": ("holds", 6, 0)}
    rows = csv.DictReader(io.StringIO(render_report_files(report)["interventions.csv"]))
    assert [(row["kind"], row["approved_by"]) for row in rows] == [(kind, "jwt:fay") for kind in kinds]


async def test_operations_that_change_nothing_by_hand_need_no_approval_and_are_not_reported(shop):
    await shop.put_rules(RULE)
    failed, (_, dead_letter) = await shop.start("fails", wait_s=20), await shop.dead_letter()
    await shop.call(ADMIN, "/v1/workflows", {"id": "waits", "workflow": WORKFLOWS["pays"]})
    for path, body in (
        (f"/v1/executions/{await shop.at_breakpoint()}/continue", {}),
        (f"/v1/executions/{failed}/fork", {"from_step": "pay"}),
        (f"/v1/executions/{failed}/fork", {"from_step": "pay", "results": {"amount": 1}, "dry_run": True}),
        (f"/v1/executions/{failed}/retry", {}),
        (f"/v1/dead-letters/{dead_letter}/redrive", {}),
        ("/v1/dead-letters:redrive", {"all": True}),
        ("/v1/dead-letters:purge", {"all": True, "dry_run": True}),
        ("/v1/workflows/waits/migrations:dry-run", {"from": 1, "to": 2}),
    ):
        assert "request" not in await shop.call(OPERATOR, path, body), path
    report = await shop.report()
    assert report.interventions == []
    assert set(results(report).values()) == {("nothing_to_test", 0, 0)}


async def test_the_rule_also_applies_to_a_guest_whom_another_rule_permits_to_operate(shop):
    await shop.put_rules(RULE + GUEST)
    path = f"/v1/executions/{await shop.at_breakpoint()}/continue"
    assert "request" in await shop.call("gus", path, {"input": 1})
    why = "/v1/access/why?permission=executions:operate&workflow=pays&intervention="
    assert [(await shop.call("gus", why + flag, method="GET"))["answer"] for flag in "01"] == ["yes", "held"]


async def test_an_emergency_intervention_is_an_exception_until_it_is_approved(shop):
    await shop.put_rules(RULE)
    path = f"/v1/executions/{await shop.at_breakpoint()}/continue"
    request = (await shop.call(OPERATOR, path, {"input": 1}))["request"]
    await shop.call(OPERATOR, f"/v1/decisions/{request}/urgent", {"reason": "INC-1"})
    before = await shop.report()
    await shop.call(APPROVER, f"/v1/decisions/{request}/agree")
    after = await shop.report()
    assert [results(each)["edits-agreed"][0] for each in (before, after)] == ["exceptions", "holds"]
    assert [each.interventions[0].approved_by for each in (before, after)] == [[], ["jwt:fay"]]


async def test_a_rule_plan_shows_only_the_past_interventions_as_needing_approval(shop):
    for body in ({}, {"input": 1}):
        await shop.call(OPERATOR, f"/v1/executions/{await shop.at_breakpoint()}/continue", body)
    plan = await shop.call(ADMIN, "/v1/access/rules:plan", {"text": RULE})
    assert [(each["after"], each["count"]) for each in plan["changes"]] == [("held", 1)]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("node.features.access.policies.api.CHANGES_LISTED_MAX", 0)
        plan = await shop.call(ADMIN, "/v1/access/rules:plan", {"text": RULE})
    assert (plan["changes"], plan["changes_total"]) == ([], 1)


async def test_a_client_cannot_reuse_the_id_of_an_approved_request(shop):
    await shop.put_rules(RULE)
    await shop.dead_letter()
    request = (await shop.call(OPERATOR, "/v1/dead-letters:purge", {"all": True}))["request"]
    await shop.call(APPROVER, f"/v1/decisions/{request}/agree")
    removal = await shop.call(ADMIN, "/v1/access/rules", {"text": GUEST}, "PUT")
    await shop.call(APPROVER, f"/v1/decisions/{removal['request']}/agree")
    await shop.dead_letter()
    headers = {"Authorization": f"Bearer {token(*OPERATOR.split())}", "X-Request-Id": request}
    url = f"{shop.node.address}/v1/dead-letters:purge"
    async with aiohttp.request("POST", url, json={"all": True}, headers=headers) as response:
        assert response.status < 300
    assert [each.approved_by for each in (await shop.report()).interventions] == [["jwt:fay"], []]


async def test_a_rule_plan_names_the_workflow_of_each_intervention_when_rules_exist(shop):
    await shop.put_rules(GUEST)
    async for each in shop.interventions():
        await shop.by_rest(each)
    plan = await shop.call(ADMIN, "/v1/access/rules:plan", {"text": RULE + GUEST})
    assert sorted((each["operation"], each["thing"]) for each in plan["changes"]) == [
        ("continueExecution", "workflow pays"),
        *[("forkExecution", "workflow fails")] * 2,
        ("purgeDeadLetters", "the tenant"),  # The record of a bulk purge names no execution.
        ("purgeDeadLetters", "workflow stuck"),
        ("redriveDeadLetters", "workflow stuck"),
        ("resolveDeadLetter", "workflow stuck"),
        ("skipStep", "workflow fails"),
        ("skipStep", "workflow waits"),
        ("startMigration", "workflow waits"),
    ]
