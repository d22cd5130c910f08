"""Tests experiments: a suggestion runs as a canary release, and analytics decides whether it is rolled back."""

import re

import pytest

from node.coordinator.run.commands import Pause
from node.errors import Conflict, NotLeader, Unavailable
from node.features.cost.budgets.table import BUDGETS, Budget, BudgetTerms
from node.features.optimizer.state import (
    EndExperimentRound,
    PassExperimentStage,
    StartExperiment,
    StartExperimentRound,
)
from node.features.workflows.releases.state import ApplyCanaryVerdict
from tests.features.masking import mask_numbers
from tests.features.optimizer.experiment_rig import FAILING, KEY, WRITE, experiment_rig, found, order
from tests.support.rigs.approvals_rig import request_as
from tests.support.rigs.releases_rig import refused
from tests.transcripts import transcribed
from tests.waiting import until

pytestmark = pytest.mark.slow

DAY = 86_400
TRY = "/v1/workflows/order/suggestions/try"


@pytest.fixture
async def rig(tmp_path):
    async with experiment_rig(tmp_path) as rig:
        await rig.find(found("a"), found("b"), found("a", "policy.retry.max_attempts", 2, kind="retries"))
        yield rig


async def test_a_change_that_meets_its_prediction_passes_every_stage_and_stays_live(rig):
    await rig.try_out(1)
    assert await rig.open() == {1: "trying", 2: "open", 3: "open"}
    await rig.to_the_end(a=0.45)
    assert (rig.shares, rig.workflow.current.version, rig.outcomes) == ([30, 60, 100], 2, [(1, "kept")])
    assert (await rig.art.get_workflow("order")).payload["nodes"][0]["policy"] == {"timeout_s": 4}
    view = await rig.calls.suggestions("order")
    assert re.search(r"1\.02 s.*0\.4", view["outcomes"][0]["text"])
    assert mask_numbers(view["outcomes"][0]["text"]) == transcribed()
    assert view["kinds"] == [{"kind": "timeouts", "tried": 1, "kept": 1, "is_hidden": False}]
    assert await rig.open() == {2: "open"}, "what is of another step is still a patch"


async def test_an_execution_that_stays_paused_does_not_stall_the_comparison(rig):
    await rig.try_out(1)
    rig.leader.leader.roster.set_capacity("w1", 0)
    await rig.leader.commands.propose(Pause((await rig.art.start(workflow_id="order")).id, "ann", "", ""))
    await until(lambda: not any(x.active for x in rig.leader.state.executions.values()))
    rig.leader.leader.roster.set_capacity("w1", 8)
    await rig.to_the_end(a=0.45)
    assert rig.outcomes == [(1, "kept")]


@pytest.mark.parametrize("seconds", [{"a": 1.5}, {"a": 0.4, "b": 4}])
async def test_a_worse_change_is_rolled_back_early_in_the_first_stage(rig, seconds):
    await rig.try_out(1)
    await rig.step(100, after_s=1, **seconds)
    assert (rig.shares, rig.workflow.current.version, rig.outcomes) == ([30], 1, [(1, "worse")])
    release = (await rig.art.releases.labels("order")).release
    assert (release.status, mask_numbers(release.outcome)) == ("turned_back", transcribed())


async def test_a_change_that_fails_canary_analysis_is_rolled_back_and_not_suggested_again(rig):
    await rig.find(FAILING)
    await rig.try_out(4)
    await rig.step(after_s=1, a=0.1)
    assert (rig.shares, rig.outcomes) == ([30], [(4, "turned_back")])
    await rig.find(FAILING)
    assert await rig.open() == {}
    assert await refused(rig.try_out(4), "not_found") == transcribed()


async def test_a_missed_prediction_is_rolled_back_before_full_traffic_without_blaming_others(rig):
    await rig.try_out(1, 2)
    await rig.to_the_end(a=0.9, b=0.45)
    assert (rig.shares, rig.workflow.current.version) == ([30, 60], 1)
    assert rig.outcomes == [(1, "broken"), (2, "stopped")]
    assert await rig.open() == {2: "open", 3: "open"}


async def test_two_that_fail_together_are_then_tried_singly(rig):
    await rig.find(FAILING, found("b"))
    await rig.try_out(2, 4)
    await rig.step(after_s=1)
    assert rig.outcomes == [(2, "stopped"), (4, "stopped")]
    assert (await rig.calls.plan("order", [2, 4]))["rounds"] == [[2], [4]]


async def test_canary_analysis_alone_does_not_advance_an_experiment(rig):
    await rig.try_out(1)
    rig.tables.failure = Unavailable("no voter")
    await rig.step(a=0.45)
    with pytest.raises(Conflict):
        await rig.leader.commands.propose(ApplyCanaryVerdict(KEY, rig.workflow.release.number, 2, "grow"))
    assert (await rig.calls.suggestions("order"))["trying"]["waits_for"] == transcribed()
    rig.tables.failure, rig.tables.behind_s = None, 600.0
    await rig.step(5, a=0.45)
    assert rig.shares == [30], "nor do tables that are behind"
    rig.tables.behind_s = 0.0
    rig.wait(11)
    await rig.settle()
    assert rig.shares == [30, 60]


async def test_suggestions_for_the_same_step_are_tried_in_sequence_and_others_together(rig):
    assert (await rig.try_out(1, 3, 2))["rounds"] == [[1, 2], [3]]
    assert await rig.open() == {1: "trying", 2: "trying", 3: "waiting"}
    await rig.to_the_end(a=0.45, b=0.45)
    await rig.settle()
    release = rig.workflow.running
    assert (release.old, release.new, release.by, await rig.open()) == (2, 3, "jwt:art", {3: "trying"})
    policy = (await rig.art.get_workflow("order@3")).payload["nodes"][0]["policy"]
    assert policy == {"timeout_s": 4, "retry": {"max_attempts": 2}}


async def test_a_queued_suggestion_does_not_start_if_its_user_lost_the_release_permission(rig):
    await rig.try_out(1, 3)
    await rig.rules(f'forbid (principal in Group::"authors", {WRITE}, resource);')
    await rig.step(100, after_s=1, a=2)
    await rig.settle()
    assert (rig.outcomes, rig.workflow.running) == ([(1, "worse"), (3, "stopped")], None)
    assert rig.book.outcomes[-1].result.text == transcribed()


async def test_the_plan_estimates_the_duration_and_an_experiment_is_rolled_back_after_14_days(rig):
    await rig.run(20)
    rig.wait(DAY)
    plan = await rig.calls.plan("order", [1])
    assert plan["executions_a_day"] == pytest.approx(20, rel=0.01)
    assert plan["takes_s"] == pytest.approx(30 * DAY, rel=0.01), "30 executions at 5 % of 20 a day"
    assert plan["warnings"][0] == transcribed(14)
    assert (rig.book.trying, len(rig.workflow.versions)) == (None, 1)
    await rig.try_out(1)
    await rig.step(3, after_s=14 * DAY - 60)
    assert rig.outcomes == []
    await rig.step(1)
    assert (rig.outcomes, rig.workflow.release.status) == ([(1, "gave_up")], "turned_back")


async def test_a_new_version_ends_the_experiment_and_the_suggestion_is_reanalyzed(rig):
    await rig.try_out(1, 3)
    assert (await rig.art.get_workflow("order")).releasing_version is None
    await rig.art.register_workflow(order(), workflow_id="order")
    await rig.art.register_workflow(order(5), workflow_id="order", stage=True)
    assert rig.workflow.running is not None, "a pipeline that sends the same again changes nothing"
    saved = await rig.art.register_workflow(order(7), workflow_id="order", if_version=1)
    assert {x.workflow_version for x in await rig.run(20)} == {saved.version}
    assert (rig.workflow.release.status, rig.workflow[2].is_rolled_back) == ("gave_way", False)
    await rig.settle()
    view = await rig.calls.suggestions("order")
    assert (rig.outcomes, view["trying"], view["suggestions"], view["is_stale"]) == (
        [(1, "stopped")],
        None,
        [],
        True,
    )
    assert await refused(rig.try_out(1), "conflict") == transcribed("4")
    await rig.find(found("a"))
    assert await rig.open() == {1: "open"}


async def test_an_analysis_right_after_a_new_version_drops_the_suggestion_that_was_being_tried(rig):
    await rig.try_out(1, 3)
    await rig.art.register_workflow(order(7), workflow_id="order")
    with pytest.raises(Conflict):
        await rig.find()
    assert (await rig.calls.analyze("order"))["suggestions"] == []
    assert (rig.outcomes, rig.book.trying) == ([(1, "stopped")], None)


async def test_a_manual_release_replaces_the_experiment_and_blocks_new_ones(rig):
    await rig.try_out(1)
    await rig.art.register_workflow(order(5), workflow_id="order", stage=True)
    release = (await rig.art.releases.release("order@3", steps=[5], if_version=2)).release
    assert (release.old.version, release.new.version, release.status) == (1, 3, "running")
    await rig.settle()
    assert (rig.outcomes, rig.workflow.running.new) == ([(1, "stopped")], 3)
    assert await refused(rig.try_out(1), "conflict") == transcribed()
    await refused(rig.art.register_workflow(order(6), workflow_id="order"), "conflict")


async def test_a_paused_experiment_keeps_its_share_and_can_still_be_rolled_back(rig):
    await rig.try_out(1)
    await rig.art.releases.pause("order")
    await rig.step(a=0.45)
    assert (rig.shares, rig.outcomes) == ([30], [])
    await rig.step(200, a=3)
    assert rig.outcomes == [(1, "worse")]


@pytest.mark.parametrize(
    ("steps", "count", "outcome", "live"), [(3, 5, "unproven", 2), (2, 100, "broken", 1)]
)
async def test_a_manually_advanced_experiment_is_evaluated_on_the_time_both_versions_ran(
    rig, steps, count, outcome, live
):
    await rig.try_out(1)
    await rig.run(count, a=1.0)
    for _ in range(steps):
        rig.wait(1)
        await rig.art.releases.resume("order")
    await rig.settle()
    assert (rig.outcomes, rig.workflow.current.version) == ([(1, outcome)], live)


async def test_a_manual_rollback_ends_all_rounds_and_does_not_count_against_the_kind(rig):
    await rig.try_out(1, 3)
    await rig.art.releases.rollback("order", reason="not today")
    await rig.settle()
    view = await rig.calls.suggestions("order")
    assert [(each["outcome"], each["by"], each["text"]) for each in view["outcomes"]] == [
        ("rolled_back", "jwt:art", "not today")
    ]
    assert (await rig.open(), view["kinds"]) == ({2: "open", 3: "open"}, [])


async def test_a_costlier_change_is_not_tried_while_a_budget_is_exhausted(rig):
    def budget(status):
        until = rig.leader.cluster_clock.now() + DAY
        BUDGETS.of(rig.leader.state)["default", "order", "day"] = Budget(
            BudgetTerms("5"), 1, 0.0, "", status, until
        )

    await rig.find(found("a", spends_more=True), found("b"))
    budget("used_up")
    assert await refused(rig.try_out(1), "conflict") == transcribed("default:day:order")
    await rig.calls.plan("order", [2])
    budget("warned")
    assert "\n".join((await rig.try_out(1))["warnings"]) == transcribed()
    budget("used_up")
    await rig.settle()
    assert (rig.outcomes, rig.workflow.running) == ([(1, "stopped")], None)


async def test_an_experiment_needs_the_permissions_signers_and_approvals_of_any_release(rig):
    body = {"numbers": [1, 3], "steps": [30], "min": 10}
    assert (await request_as(rig.node, "otto operators", "POST", TRY, body))[0] == 403
    await rig.rules(f'forbid (principal, {WRITE}, resource) unless {{ context.signers.contains("ann") }};')
    await refused(rig.try_out(1), "unsigned")
    await rig.rules(f'@id("two") @agree("1 of finance") forbid (principal, {WRITE}, resource);')
    status, waits = await request_as(rig.node, "art authors", "POST", TRY, body)
    assert (status, rig.book.trying, len(rig.workflow.versions)) == (202, None, 1)
    await request_as(rig.node, "fay finance", "POST", f"/v1/decisions/{waits['request']}/agree")
    assert rig.workflow.running.new == 2
    await rig.step(100, after_s=1, a=2)
    await rig.settle()
    assert rig.workflow.running.new == 3, "they have agreed to both"


@pytest.mark.parametrize(
    "call", [(TRY, {"numbers": [1]}), (TRY.replace("try", "1/decline"), {"reason": "no"})]
)
async def test_a_pending_change_request_is_void_once_a_version_is_registered(rig, call):
    await rig.rules(
        f'@id("two") @agree("1 of finance") forbid (principal in Group::"new", {WRITE}, resource);'
    )
    _, waits = await request_as(rig.node, "ned authors new", "POST", *call)
    await rig.art.register_workflow(order(5), workflow_id="order", stage=True)
    await request_as(rig.node, "fay finance", "POST", f"/v1/decisions/{waits['request']}/agree")
    assert (await rig.open())[1] == "open"


async def test_a_rejected_release_leaves_no_experiment(rig):
    await rig.find(found("a", "policy.labels", {"gpu": "yes"}))
    assert await refused(rig.try_out(4), "conflict") == transcribed()
    await rig.settle()
    assert (rig.book.trying, rig.workflow.running) == (None, None)


async def test_an_experiment_that_cannot_start_backs_off_and_can_be_declined(rig, monkeypatch):
    async def unavailable(**_):
        attempts.append(1)
        raise Unavailable("a member is away")

    await rig.try_out(1, 3)
    attempts = []
    monkeypatch.setattr(rig.leader.workflows, "register", unavailable)
    with pytest.raises(Unavailable):
        await rig.step(100, after_s=1, a=2)
    await rig.settle()
    waits_for = (await rig.calls.suggestions("order"))["trying"]["waits_for"]
    assert (attempts, waits_for) == ([1], transcribed())
    assert await refused(rig.try_out(2), "conflict") == transcribed()
    await rig.calls.decline("order", 3)
    assert (rig.book.trying, rig.outcomes) == (None, [(1, "worse"), (3, "declined")])


async def test_invalid_requests_get_a_hint_and_a_repeated_request_changes_nothing(rig):
    assert await refused(rig.try_out(1, steps=[100]), "invalid_value") == transcribed(100)
    assert "14" in await refused(rig.try_out(1, every_s=5 * DAY), "invalid_value")
    assert await refused(rig.try_out(9), "not_found") == transcribed("9")
    call = rig.node, "art authors", "POST", TRY, {"numbers": [1]}
    for _ in range(2):
        status, plan = await request_as(*call, **{"Idempotency-Key": "k"})
        assert (status, plan["trying"]["to_version"]) == (200, 2)
    assert await refused(rig.try_out(2), "conflict") == transcribed("1")
    assert await refused(rig.calls.decline("order", 1), "conflict") == transcribed()


@pytest.mark.parametrize(
    "lost", [StartExperiment, StartExperimentRound, PassExperimentStage, EndExperimentRound]
)
async def test_a_new_leader_resumes_an_experiment_at_any_point(rig, monkeypatch, lost):
    propose = rig.leader.commands.propose

    async def dying(command, **options):
        if not isinstance(command, lost):
            return await propose(command, **options)
        monkeypatch.setattr(rig.leader.commands, "propose", propose)
        raise NotLeader("it has died")

    monkeypatch.setattr(rig.leader.commands, "propose", dying)
    await rig.try_out(1, steps=[50])  # The receiving node resends the request.
    assert (rig.workflow.running is None) == (lost is StartExperimentRound)
    for _ in range(5):
        await rig.lead_anew()
        try:
            await rig.step(60, a=0.45)
        except NotLeader:
            continue
        if rig.outcomes:
            break
    assert rig.leader.commands.propose == propose
    assert (rig.outcomes, [each.version for each in rig.workflow.versions]) == ([(1, "kept")], [1, 2])
