"""Versions, labels and releases through the API, on a coordinator that runs the language."""

import json

import pytest

from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.coordinator.leader.versions import registry
from node.features.workflows.releases import api, background
from node.features.workflows.releases.background import check_releases
from node.features.workflows.releases.table import COUNTS, release_s_max
from tests.support.rigs.approvals_rig import approvals_node, request_as
from tests.support.rigs.releases_rig import FAILS, HANGS, refused, workflow_calling, workflow_returning
from tests.support.system.ssh_keys import Key
from tests.transcripts import transcribed
from tests.waiting import until
from thaiyyal.client import Start

pytestmark = pytest.mark.shard("access")

ROOT, ART, OTTO, FAY = "root admins", "art authors", "otto operators", "fay finance"
ORDER = "/v1/workflows/order"
WRITE = 'action == Action::"workflows:write"'


@pytest.fixture
async def node(tmp_path):
    async with approvals_node(tmp_path) as node:
        yield node


@pytest.fixture
async def art(node):
    """An author's client. `order` has a live version 1 and a staged version 2, and each returns its number."""
    async with node.client("art", "authors") as client:
        await register(client, workflow_returning(1))
        await register(client, workflow_returning(2), stage=True)
        yield client


def register(client, payload, id="order", **options):
    return client.register_workflow(payload, workflow_id=id, **options)


async def gets(client, name="order", **options):
    return (await client.run(workflow_id=name, **options)).final_output


async def many(client, count, name="order"):
    return await client.batch(
        [Start(workflow_id=name, inputs={"customer": n}) for n in range(count)], wait_s=20
    )


async def rules(node, text):
    assert (await request_as(node, ROOT, "PUT", "/v1/access/rules", {"text": text}))[0] == 200


async def test_a_staged_version_starts_only_by_number_or_label(art):
    await art.releases.set_label("order@2", "staging")
    runs = [await art.run(workflow_id=f"order{pin}") for pin in ("", "@live", "@2", "@staging")]
    assert [(x.workflow_id, x.final_output, x.workflow_label) for x in runs] == [
        ("order", 1, "live"),
        ("order", 1, "live"),
        ("order", 2, None),
        ("order", 2, "staging"),
    ]
    assert [(await art.get_workflow(name)).version for name in ("order", "order@staging")] == [1, 2]
    said = await refused(gets(art, "order@9"), "not_found")
    assert said == transcribed("order", "9", "2", "live (1), staging (2)")
    await refused(gets(art, "order@2", version=1), "invalid_value")


async def test_a_workflow_without_live_is_started_by_version_until_one_is_released(art):
    await register(art, workflow_returning(5), "new", stage=True)
    assert "start new@1" in await refused(gets(art, "new"), "not_found")
    assert await refused(art.releases.release("new@1", steps=[5]), "conflict") == transcribed()
    await art.releases.release("new@1")
    assert await gets(art, "new") == 5


async def test_registering_old_content_makes_starts_use_it(art):
    for number in (3, 1, 2):
        assert (await register(art, workflow_returning(number))).version == await gets(art) == number


async def test_a_layout_or_key_order_change_keeps_the_version_and_stores_the_newest_layout(art):
    moved = dict(reversed(workflow_returning(1).items()))
    moved["nodes"][0]["position"] = {"x": 4, "y": 2}
    assert (await register(art, moved)).version == 1
    assert (await art.get_workflow("order")).payload == moved
    assert len((await art.releases.labels("order")).moves) == 1


async def test_version_numbers_continue_after_a_delete(node, art):
    await request_as(node, ART, "DELETE", ORDER)
    status, answer = await request_as(
        node, ART, "POST", "/v1/workflows", {"id": "order", "workflow": workflow_returning(1)}
    )
    assert (status, answer["version"]) == (201, 3)
    listed = (await request_as(node, ART, "GET", f"{ORDER}/versions"))[1]
    assert ([each["version"] for each in listed["versions"]], listed["next_before"]) == ([3], None)


async def test_if_version_detects_a_return_to_an_older_version(art):
    await register(art, workflow_returning(3), if_version=2)
    await register(art, workflow_returning(1))
    await refused(register(art, workflow_returning(4), if_version=3), "conflict")
    await register(art, workflow_returning(4), if_version=1)


async def test_a_pipeline_does_not_undo_a_rollback(art):
    await register(art, workflow_returning(2))
    move = (await art.releases.rollback("order", reason="wrong tax")).moves[0]
    assert (move.from_version, move.to_version, move.by, move.reason) == (2, 1, "jwt:art", "wrong tax")
    assert (await register(art, workflow_returning(2))).rolled_back
    assert await gets(art) == 1
    assert await refused(art.releases.rollback("order"), "conflict") == transcribed()
    await art.releases.release("order@2")
    assert await gets(art) == 2


async def test_a_rollback_that_is_sent_twice_goes_back_once(node, art):
    for number in (2, 3):
        await register(art, workflow_returning(number))
    for _ in range(2):
        assert (await request_as(node, ART, "POST", f"{ORDER}/rollback", **{"Idempotency-Key": "k"}))[
            0
        ] == 200
    assert await refused(art.releases.rollback("order", if_version=3), "conflict") == transcribed("2")
    assert await gets(art) == 2


async def test_while_a_release_runs_nothing_else_moves_its_label(art):
    await art.releases.release("order@2", steps=[5])
    assert await refused(register(art, workflow_returning(3)), "conflict") == transcribed("order@2")
    await register(art, workflow_returning(3), stage=True)
    assert await refused(art.releases.release("order@3"), "conflict") == transcribed("order@2")


async def test_a_release_can_be_paused_resumed_and_advanced(art):
    seen = (await art.releases.release("order@2", steps=[0.5, 25])).moves[0].number
    calls = [art.releases.pause] + [art.releases.resume] * 2
    assert [((found := (await call("order")).release).status, found.share) for call in calls] == [
        ("held", 0.5),
        ("running", 0.5),
        ("running", 25),
    ]
    await refused(art.releases.resume("order", if_move=seen), "conflict")


async def test_a_customer_stays_on_one_version_and_a_start_without_the_key_is_accepted(art):
    await art.releases.release("order@2", steps=[25, 60], by_key="inputs.customer")

    async def on_new():
        return {n for n, x in enumerate(await many(art, 200)) if x.final_output == 2}

    first = await on_new()
    assert 35 < len(first) < 65
    assert await on_new() == first
    await art.releases.resume("order")
    assert await on_new() > first
    assert [
        await gets(art, inputs=inputs) for inputs in (None, {"customer": [1]}, {"customer": "x" * 999})
    ] == [1] * 3


async def test_children_use_the_same_side_of_a_release_as_their_parent(art):
    await register(art, workflow_calling("order"), "shop")
    await register(art, workflow_calling("order", {"new": 1}), "shop", stage=True)
    await art.releases.release("shop@2", steps=[50], by_key="inputs.customer")
    await art.releases.release("order@2", steps=[50])
    assert {(x.workflow_version, x.final_output["value"]) for x in await many(art, 60, "shop")} == {
        (1, 1),
        (2, 2),
    }
    release = (await art.releases.labels("order")).release
    assert release.old.analyzed + release.new.analyzed == 60


async def test_a_repeated_start_keeps_its_execution_and_version(art):
    first = await art.run(workflow_id="order", idempotency_key="k")
    await art.releases.release("order@2")
    again = await art.run(workflow_id="order@live", idempotency_key="k")
    assert (again.id, again.workflow_version) == (first.id, 1)


async def test_a_release_of_all_starts_is_compared_with_what_ran_before(node, art):
    await many(art, 50)
    await register(art, FAILS, stage=True)
    await art.releases.release("order@3")
    await many(art, 3)
    await check_releases(node.v2.engine)
    release = (await art.releases.labels("order")).release
    assert (release.status, release.old.earlier, release.new.failed) == ("turned_back", 50, 3)
    assert await gets(art) == 1
    assert not COUNTS.of(node.v2.engine.state)


async def test_a_version_whose_executions_wait_for_an_approval_is_not_rolled_back(node, art):
    leader = node.v2.engine
    await many(art, 20)
    await register(
        art, workflow_returning(1) | {"nodes": [{"id": "a", "type": "approval", "data": {}}]}, stage=True
    )
    await art.releases.release("order@3")
    await art.batch([Start(workflow_id="order")] * 4)
    await until(lambda: not any(x.active for x in leader.state.executions.values()))
    leader.cluster_clock.not_before(leader.cluster_clock.now() + 3600)
    await check_releases(leader)
    release = (await art.releases.labels("order")).release
    assert (release.status, release.new.slow, release.new.running) == ("running", 0, 4)

    leader.leader.roster.set_capacity("w1", 0)
    await art.batch([Start(workflow_id="order")] * 8)
    leader.cluster_clock.not_before(leader.cluster_clock.now() + 3600)
    await check_releases(leader)
    release = (await art.releases.labels("order")).release
    assert (release.status, release.new.slow) == ("turned_back", 8)


async def test_many_waiting_executions_are_scanned_less_often_and_the_release_advances_only_after_a_scan(
    node, art, monkeypatch
):
    leader, next_scans, scanned = node.v2.engine, {}, []
    await many(art, 20)
    await register(
        art, workflow_returning(1) | {"nodes": [{"id": "a", "type": "approval", "data": {}}]}, stage=True
    )
    await art.releases.release("order@3")
    await art.batch([Start(workflow_id="order")] * 4)
    await until(lambda: not any(x.active for x in leader.state.executions.values()))
    monkeypatch.setattr(background, "SCANNED_PER_S", 0.001)
    monkeypatch.setattr(background, "active_s", lambda state, x, now: scanned.append(x.id))

    async def look_after(seconds):
        leader.cluster_clock.not_before(leader.cluster_clock.now() + seconds)
        await check_releases(leader, next_scans)
        return len(scanned), len(proposed)

    async def propose(command, **options):
        proposed.append(command.action)

    proposed, verdict = [], ["", ""]
    monkeypatch.setattr(background, "verdict_to_propose", lambda *_: verdict)
    monkeypatch.setattr(leader.commands, "propose", propose)
    assert await look_after(3600) == (4, 0)
    verdict[0] = "complete"
    assert await look_after(1) == (4, 0)
    verdict[0] = "turn_back"
    assert await look_after(1) == (4, 1)
    verdict[0] = "complete"
    assert await look_after(4000) == (8, 2)


@pytest.mark.parametrize("ending", ["the old executions succeed", "the release expires"])
async def test_a_version_that_fails_sooner_is_not_rolled_back_while_the_old_one_may_still_fail(
    node, art, ending
):
    async def status():
        await check_releases(leader)
        return (await art.releases.labels("order")).release.status

    leader = node.v2.engine
    starts = [Start(workflow_id="order", inputs={"customer": n}) for n in range(40)]
    await register(
        art, workflow_returning(1) | {"nodes": [{"id": "a", "type": "wait_signal", "data": {"name": "go"}}]}
    )
    for x in await art.batch(starts[:20]):
        await art.terminate(x.id)
    await register(art, FAILS, stage=True)
    await art.releases.release("order@4", steps=[50], by_key="inputs.customer")
    started = await art.batch(starts)
    for x in started:
        if x.workflow_version == 4:
            await leader.executions.get(x.id, wait_s=20)
    assert await status() == "running"
    assert (await art.releases.labels("order")).release.waits_for == transcribed("3", "4")

    if ending == "the release expires":
        leader.cluster_clock.not_before(leader.cluster_clock.now() + release_s_max)
    else:
        for x in started:
            if x.workflow_version == 3:
                await art.signal(x.id, "go")
                await leader.executions.get(x.id, wait_s=20)
    assert await status() == "turned_back"


async def test_broken_callers_are_named_and_force_overrides_the_check(art):
    await register(art, workflow_calling("order"), "shop")
    await register(art, workflow_calling("order@1"), "pinned")
    await register(art, workflow_calling("order", {"tax": 1}), "ready")
    needs = workflow_returning(3, inputs={"tax": {"required": True}})
    await refused(register(art, needs), "callers_break")
    found = (await register(art, needs, check_callers=True, stage=True)).compatibility
    assert [(each.caller, each.step, each.why) for each in found.callers] == [
        ("shop@1", "call", transcribed("tax"))
    ]
    assert await art.releases.compatibility("order", workflow=needs) == found
    await refused(art.releases.release("order@3"), "callers_break")
    assert await refused(
        art.releases.release("order@3", steps=[5], by_key="inputs.txa"), "conflict"
    ) == transcribed("txa")
    assert (await art.releases.release("order@3", force=True)).compatibility == found


async def test_deleting_a_label_in_use_needs_force_and_labels_are_limited_to_twenty(art):
    for number in range(19):
        await art.releases.set_label("order@2", f"l{number}")
    assert "labels_max=20" in await refused(art.releases.set_label("order@2", "more"), "conflict")
    await refused(art.releases.set_label("order@2", "live"), "invalid_value")
    await register(art, workflow_calling("order@l0"), "shop")
    await refused(art.releases.delete_label("order", "l0"), "callers_break")
    assert len((await art.releases.delete_label("order", "l0", force=True)).labels) == 19


async def test_the_oldest_unused_version_is_deleted(node, art, monkeypatch):
    monkeypatch.setattr(registry, "versions_max", 5)
    await register(art, workflow_calling("order@2"), "shop")
    await register(art, HANGS, stage=True)
    await art.start(workflow_id="order@3")
    for number in range(4, 9):
        await register(art, workflow_returning(number), stage=True)
    first = (await request_as(node, ART, "GET", f"{ORDER}/versions?limit=2"))[1]
    rest = (await request_as(node, ART, "GET", f"{ORDER}/versions?before={first['next_before']}"))[1]
    assert [each["version"] for each in first["versions"] + rest["versions"]] == [8, 7, 3, 2, 1]
    assert (await art.releases.usage("order")).executions == {3: 1}


async def test_versions_beyond_the_limit_are_deleted_in_batches(node, art, monkeypatch):
    monkeypatch.setattr(registry, "versions_max", 20)
    counts = []
    for number in range(3, 25):
        await register(art, workflow_returning(number), stage=True)
        counts.append(len((await request_as(node, ART, "GET", f"{ORDER}/versions?limit=50"))[1]["versions"]))
    assert counts[-5:] == [20, 21, 20, 21, 20]


async def test_invalid_release_options_are_rejected_with_the_field_name(art):
    for terms in (
        {"steps": [25, 5]},
        {"steps": [0]},
        {"steps": range(1, 11)},
        {"every_s": 16 * 86_400, "steps": [5]},
        {"min": 0},
        {"by_key": "secrets.key"},
    ):
        assert next(iter(terms)) in await refused(art.releases.release("order@2", **terms), "invalid_value")


async def test_viewers_read_operators_pause_and_roll_back_and_authors_release(node, art):
    async def statuses(path, body, *who):
        return [(await request_as(node, each, "POST", f"{ORDER}/{path}", body))[0] for each in who]

    assert await statuses("release", {"version": 2, "steps": [5]}, OTTO, ART) == [403, 200]
    assert await statuses("release/hold", None, FAY, OTTO) == [403, 200]
    assert await statuses("release/go-on", None, OTTO, ART) == [403, 200]
    assert await statuses("rollback", None, FAY, OTTO) == [403, 200]
    assert (await request_as(node, FAY, "GET", f"{ORDER}/labels"))[0] == 200


async def test_a_versioned_name_does_not_bypass_a_policy(node, art):
    await rules(node, 'forbid (principal in Group::"authors", action, resource == Workflow::"order");')
    for call in (gets(art, "order@2"), art.get_workflow("order@2")):
        await refused(call, "forbidden")
    assert "version" not in await refused(art.releases.release("order@9"), "not_found")
    [answer] = await art.batch([Start(workflow_id="order@live")])
    assert answer.code == "forbidden"


async def test_a_release_waits_for_approval_and_is_void_once_the_label_has_moved(node, art):
    await register(art, workflow_returning(3))
    await rules(node, f'@id("four eyes") @agree("1 of finance") forbid (principal, {WRITE}, resource);')
    assert (await request_as(node, ART, "POST", f"{ORDER}/release", {"version": 3}))[0] == 409
    for is_moved, live in ((True, 1), (False, 2)):
        status, waits = await request_as(node, ART, "POST", f"{ORDER}/release", {"version": 2})
        assert "request" in waits, (status, waits)
        if is_moved:
            await art.releases.rollback("order")
        await request_as(node, FAY, "POST", f"/v1/decisions/{waits['request']}/agree")
        assert await gets(art) == live


async def test_where_a_rule_asks_for_signers_only_a_signed_version_is_released(node, art, tmp_path):
    key, file = Key(tmp_path / "ann"), json.dumps(workflow_returning(3, workflow_id="order")).encode()
    await request_as(node, ROOT, "POST", "/v1/access/keys/ann", {"key": key.public})
    await rules(node, f'forbid (principal, {WRITE}, resource) unless {{ context.signers.contains("ann") }};')
    await register(art, file, signatures=[key.sign(file)], stage=True)
    await refused(art.releases.release("order@2"), "unsigned")
    await art.releases.set_label("order@3", "next")
    await art.releases.release("order@next")
    await art.releases.delete_label("order", "next")
    assert (await art.releases.resume("order")).release.status == "completed"


async def test_a_late_rollback_does_not_undo_the_result_of_another_rollback(art):
    for number in (2, 3):
        await register(art, workflow_returning(number))
    await art.releases.rollback("order")
    assert "--from 2" in await refused(art.releases.rollback("order"), "conflict")
    assert (await art.releases.rollback("order", if_version=2)).seen_at() == 1


async def test_a_registration_that_is_repeated_or_late_leaves_live_where_it_is(node, art):
    await refused(register(art, workflow_returning(2), if_version=0), "conflict")
    call = node, ART, "POST", "/v1/workflows", {"id": "order", "workflow": workflow_returning(3)}
    await request_as(*call, **{"Idempotency-Key": "k"})
    await register(art, workflow_returning(4))
    assert (await request_as(*call, **{"Idempotency-Key": "k"}))[1]["version"] == 3
    assert await gets(art) == 4


async def test_a_request_that_waited_does_not_release_again_what_was_rolled_back(node, art):
    await rules(node, f'@id("four eyes") @agree("1 of finance") forbid (principal, {WRITE}, resource);')
    first, second = [
        (await request_as(node, ART, "POST", f"{ORDER}/release", {"version": 2, "min": n}))[1] for n in (1, 2)
    ]
    await request_as(node, FAY, "POST", f"/v1/decisions/{first['request']}/agree")
    await art.releases.rollback("order")
    assert (await request_as(node, FAY, "POST", f"/v1/decisions/{second['request']}/agree"))[1][
        "status"
    ] == "void"


async def test_the_compatibility_check_rejects_a_body_that_is_not_a_workflow(node, art):
    for sent in (3, None, []):
        assert (await request_as(node, ART, "POST", f"{ORDER}/compatibility", {"workflow": sent}))[0] == 400


@pytest.mark.parametrize(
    "route",
    [each for each in vars(api).values() if isinstance(each, Route) and each.resource == CHECKED_ON_LOOKUP],
    ids=lambda route: route.name,
)
async def test_every_pending_label_change_is_void_after_another_one(node, art, route):
    await art.releases.set_label("order@1", "staging")
    if route.name != "releaseWorkflow":
        await art.releases.release("order@2", steps=[5])
    changes = 'action in [Action::"workflows:write", Action::"executions:operate"]'
    await rules(
        node,
        f'@id("two") @agree("1 of finance") forbid (principal in Group::"authors", {changes}, resource);',
    )
    body = {"version": 2} if route.body and not route.body_optional else None
    _, waits = await request_as(node, ART, route.method, route.path.format(id="order", label="staging"), body)
    await request_as(node, ROOT, "PUT", f"{ORDER}/labels/other", {"version": 2})
    assert (await request_as(node, FAY, "POST", f"/v1/decisions/{waits['request']}/agree"))[1][
        "status"
    ] == "void"


@pytest.mark.parametrize(
    "more",
    [{"inputs": {"tax": {"required": True}}}, {"policy": {"concurrency": {"max": 1, "key": "inputs.tax"}}}],
)
async def test_a_version_that_rejects_previously_valid_inputs_is_rolled_back(node, art, more):
    await register(art, workflow_returning(3, inputs={"customer": {"required": True}}))
    await many(art, 50)
    await register(art, workflow_returning(4, **more), stage=True)
    await art.releases.release("order@4")
    for inputs, key in [({}, None)] * 5 + [({"customer": 1}, key) for key in (None, None, "k", "k")]:
        body = {"workflow_id": "order", "inputs": inputs, "idempotency_key": key}
        assert (await request_as(node, ART, "POST", "/v1/executions", body))[0] == 422
    assert await gets(art, inputs={"tax": 1}) == 4
    await check_releases(node.v2.engine)
    release = (await art.releases.labels("order")).release
    assert (release.status, release.new.refused) == ("turned_back", 3)
    assert "3 bad of 4 (3 refused for their inputs)" in release.outcome


async def test_a_caller_that_passes_a_removed_input_is_named_and_keeps_working(art):
    await register(art, workflow_returning(3, inputs={"tax": {}, "net": {}}))
    await register(art, workflow_calling("order", {"tax": 1}), "shop")
    [caller] = (
        await register(art, workflow_returning(4, inputs={"net": {}}), check_callers=True)
    ).compatibility.callers
    assert (caller.why, caller.certain) == (transcribed("tax"), False)
    assert (await gets(art, "shop"))["value"] == 4


@pytest.mark.parametrize(
    "call",
    [
        ("POST", "/v1/workflows", {"id": "order", "workflow": workflow_returning(1)}),
        ("PUT", f"{ORDER}/labels/a", {"version": 1}),
    ],
)
async def test_a_call_that_moved_nothing_moves_nothing_when_it_is_repeated(node, art, call):
    await art.releases.set_label("order@1", "a")
    await request_as(node, ART, *call, **{"Idempotency-Key": "k"})
    await art.releases.set_label("order@2", "a")
    await register(art, workflow_returning(2))
    assert (await request_as(node, ART, *call, **{"Idempotency-Key": '"k"'}))[0] < 300
    assert await gets(art) == await gets(art, "order@a") == 2


async def test_the_release_of_an_older_version_can_be_rolled_back(art):
    await register(art, workflow_returning(3))
    await art.releases.release("order@2")
    await art.releases.resume("order")
    assert (await art.releases.rollback("order")).seen_at() == 3


@pytest.mark.parametrize(
    "call",
    [
        ("/v1/workflows", {"id": "order", "workflow": workflow_returning(2)}),
        (f"{ORDER}/release", {"version": 2}),
    ],
)
async def test_an_approver_of_an_urgent_change_sees_the_previously_live_version(node, art, call):
    await rules(
        node, f'@id("two") @agree("1 of finance") @urgent("1m") forbid (principal, {WRITE}, resource);'
    )
    path = f"/v1/decisions/{(await request_as(node, ART, 'POST', *call))[1]['request']}"
    await request_as(node, ART, "POST", f"{path}/urgent", {"reason": "now"})
    assert await gets(art) == 2
    _, shown = await request_as(node, FAY, "GET", path)
    assert shown.get("move", shown)["before"] == workflow_returning(1)


async def test_a_schedule_has_to_fit_both_versions_of_a_release(node, art):
    await register(art, workflow_returning(3, inputs={"tax": {"required": True}}), stage=True)
    await art.releases.release("order@3", steps=[5])
    schedule = {"workflow": "order", "when": {"cron": "0 0 1 1 *"}}
    assert (await request_as(node, ART, "PUT", "/v1/schedules/s", schedule))[1]["detail"] == transcribed(
        "tax"
    )


async def test_an_urgent_call_that_moved_nothing_is_not_shown_with_a_later_move(node, art):
    await art.releases.set_label("order@2", "staging")
    await art.releases.release("order@2")
    await rules(
        node, f'@id("two") @agree("1 of finance") @urgent("1m") forbid (principal, {WRITE}, resource);'
    )
    _, held = await request_as(node, ART, "PUT", f"{ORDER}/labels/staging", {"version": 2})
    path = f"/v1/decisions/{held['request']}"
    await request_as(node, ART, "POST", f"{path}/urgent", {"reason": "now"})
    assert (await request_as(node, OTTO, "POST", f"{ORDER}/rollback", {}))[0] == 200
    assert (await request_as(node, FAY, "GET", path))[1].get("move") is None
