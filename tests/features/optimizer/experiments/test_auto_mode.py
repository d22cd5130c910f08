"""Tests auto mode, which tries the suggestions that need no review.

It acts with the permissions of the user who enabled it, and only while they last.
"""

import pytest

from node.coordinator.leader.security.login_cache import LoginClaims
from node.coordinator.state.auth.api_tokens import ApiToken
from node.features.access.tokens.state import CreateApiToken, RevokeApiToken
from tests.features.optimizer.experiment_rig import WRITE, experiment_rig, found, order
from tests.support.rigs.approvals_rig import request_as
from tests.support.rigs.releases_rig import refused
from tests.transcripts import transcribed

DAY = 86_400


@pytest.fixture
async def rig(tmp_path):
    async with experiment_rig(tmp_path) as rig:
        yield rig


async def auto_of(rig):
    return (await request_as(rig.node, "root admins", "GET", "/v1/workflows/order/suggestions"))[1]["auto"]


async def test_auto_mode_takes_only_suggestions_that_need_no_review_and_can_be_verified_in_time(rig):
    others = found("b", needs_person="it writes"), found("b", "policy.queue", "q", kind="order")
    await rig.find(*others, found("b", "policy.retry.max_attempts", 2, share=1e-6), found("a"))
    await rig.settle()
    assert rig.book.trying is None
    await rig.calls.set_auto("order", True)
    await rig.settle()
    release = rig.workflow.running
    assert (rig.book.trying.rounds, release.terms.shares) == (((4,),), (500, 2500, 10_000))
    assert (release.by, release.reason) == ("jwt:art", "auto: suggestion 4, a: policy.timeout_s -> 4")
    await rig.calls.set_auto("order", False)
    await rig.settle()
    assert (rig.outcomes, rig.workflow.running, await rig.open()) == (
        [(4, "stopped")],
        None,
        dict.fromkeys(range(1, 5), "open"),
    )


async def test_auto_mode_does_not_reapply_a_reverted_change_even_with_another_value(rig):
    await rig.find(found("a"))
    await rig.calls.set_auto("order", True)
    await rig.settle()
    for _ in range(3):
        await rig.art.releases.resume("order")
    await rig.settle()
    await rig.art.register_workflow(order(), workflow_id="order")
    await rig.find(found("a", value=5, weight=1000))
    await rig.settle()
    assert (await rig.open(), rig.workflow.current.version) == ({2: "open"}, 1)


async def test_auto_mode_ignores_a_day_old_analysis(rig):
    await rig.find(found("a"))
    rig.wait(DAY)
    await rig.calls.set_auto("order", True)
    await rig.settle()
    assert rig.book.trying is None


async def test_a_suggestion_whose_release_is_rejected_is_not_retried_after_every_analysis(rig):
    await rig.calls.set_auto("order", True)
    times = set()
    for seconds in (3600, 3600, DAY, 0):
        await rig.find(found("a", "policy.labels", {"gpu": "yes"}, kind="placement"))
        await rig.settle()
        times |= {each.at for each in rig.book.outcomes}
        rig.wait(seconds)
    assert (len(times), rig.outcomes) == (2, [(1, "stopped")])


async def test_auto_mode_is_rejected_or_disabled_for_a_workflow_loaded_from_a_folder(rig):
    await rig.find(found("a"))
    await rig.calls.set_auto("order", True)
    await rig.art.register_workflow(order(), workflow_id="order", from_file=True)
    await rig.settle()
    assert (rig.book.auto, rig.book.trying) == (None, None)
    assert "--patch" in await refused(rig.calls.set_auto("order", True), "conflict")
    assert (await rig.try_out(1))["warnings"][-1] == transcribed()


@pytest.mark.parametrize(
    "rule",
    [
        f'@agree("1 of finance") @id("two") forbid (principal, {WRITE}, resource);',
        f'forbid (principal, {WRITE}, resource) unless {{ context.signers.contains("ann") }};',
        f'forbid (principal in Group::"authors", {WRITE}, resource);',
    ],
)
async def test_auto_mode_does_nothing_that_its_user_may_not_do_alone(rig, rule):
    await rig.calls.set_auto("order", True)
    await rig.rules(rule)
    await rig.find(found("a"))
    await rig.settle()
    assert (rig.book.trying, len(rig.workflow.versions)) == (None, 1)
    status, _ = await request_as(
        rig.node, "art authors", "PUT", "/v1/workflows/order/suggestions/auto", {"on": True}
    )
    assert status == 403


async def test_an_operator_cannot_enable_auto_mode(rig):
    async with rig.node.client("otto", "operators") as otto:
        await refused(otto.optimizer.set_auto("order", True), "forbidden")


@pytest.mark.parametrize("end", ["revoked", "demoted", "absent"])
async def test_auto_mode_and_its_release_end_when_its_user_loses_permission(rig, end):
    now = rig.leader.cluster_clock.now()
    await rig.leader.commands.propose(
        CreateApiToken(ApiToken("ci", b"x", "ci", "default", "author", now, now + 60 * DAY))
    )
    async with rig.node.client("ci", "authors", *["inside"] * (end == "revoked")) as ci:
        await ci.optimizer.set_auto("order", True)
    rig.wait(29 * DAY)
    await rig.find(found("a"))
    await rig.settle()
    assert (await auto_of(rig))["on"]
    assert rig.workflow.running is not None
    if end == "revoked":
        await rig.leader.commands.propose(RevokeApiToken("ci"))
    elif end == "demoted":
        rig.leader.authorizer.logins.record(LoginClaims("jwt:ci", {"default": "viewer"}, (), now))
    else:
        rig.wait(DAY)
    assert not (await auto_of(rig))["on"]
    await rig.settle()
    assert (rig.book.auto, rig.workflow.running, rig.outcomes) == (None, None, [(1, "stopped")])
    assert ":ci" in (await auto_of(rig))["ended"]


async def test_auto_mode_does_not_invalidate_a_pending_change_request(rig):
    await rig.calls.set_auto("order", True)
    await rig.rules(
        f'@id("two") @agree("1 of finance") forbid (principal in Group::"new", {WRITE}, resource);'
    )
    call = "POST", "/v1/workflows", {"id": "order", "workflow": order(2)}
    _, waits = await request_as(rig.node, "ned authors new", *call)
    await rig.find(found("a"))
    await rig.settle()
    await request_as(rig.node, "fay finance", "POST", f"/v1/decisions/{waits['request']}/agree")
    assert (await rig.art.run(workflow_id="order")).final_output == 2
