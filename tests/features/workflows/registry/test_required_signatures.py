"""Tests that under a policy that requires signers, only workflows that they signed can be registered or run."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from cli.approvals.change_request_output import change_request_diff, change_text
from node.api.shared.queries import RegisterWorkflowMutation
from node.authorization.caller import Caller, acting_as
from node.errors import Unsigned
from node.features.workflows.registry.state import SIGNERS
from tests.support.rigs.approvals_rig import ApprovalsNode, approvals_node, request_as
from tests.support.system.ssh_keys import Key
from tests.transcripts import transcribed

pytestmark = pytest.mark.also_in("access")

ROOT, ART, FAY = "root admins", "art authors", "fay finance"
WRITE = 'action == Action::"workflows:write"'
SIGNED = f'@id("signed") forbid (principal, {WRITE}, resource) unless {{ context.signers.contains("ann") }};'
FOUR_EYES = f'@id("four eyes") @agree("1 of finance") forbid (principal, {WRITE}, resource);'
FOR_KEYS = (
    '@id("keys") @agree("1 of finance") forbid (principal, action == Action::"access:manage", resource);'
)


class Keys(NamedTuple):
    ann: Key
    bob: Key
    stranger: Key


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Keys:
    folder = tmp_path_factory.mktemp("keys")
    return Keys(*(Key(folder / name) for name in Keys._fields))


@pytest.fixture
async def node(tmp_path: Path, keys: Keys) -> AsyncIterator[ApprovalsNode]:
    async with approvals_node(tmp_path) as node:
        await done(node, ROOT, "POST", "/v1/access/keys/ann", {"key": keys.ann.public})
        await done(node, ROOT, "POST", "/v1/access/keys/bob", {"key": keys.bob.public})
        yield node


async def done(
    node: ApprovalsNode, who: str, method: str, path: str, body: Any = None, status: int = 0
) -> Any:
    got, answer = await request_as(node, who, method, path, body)
    assert got == status if status else got in (200, 201, 204), answer
    return answer


async def rules(node: ApprovalsNode, text: str) -> None:
    await done(node, ROOT, "PUT", "/v1/access/rules", {"text": text, "remove_all": not text})


async def register(node: ApprovalsNode, body: Any, status: int = 0, who: str = ART) -> Any:
    return await done(node, who, "POST", "/v1/workflows", body, status)


async def agree(node: ApprovalsNode, waits: Any) -> Any:
    return await done(node, FAY, "POST", f"/v1/decisions/{waits['request']}/agree")


def workflow(number: int = 1) -> dict[str, Any]:
    step = {"id": "a", "type": "expression", "data": {"expression": str(number)}}
    return {"workflow_id": "refund", "language": 2, "nodes": [step]}


def signed(number: int, *by: Key, **options: str) -> dict[str, Any]:
    file = json.dumps(workflow(number), indent=2).encode()
    return {"file": base64.b64encode(file).decode(), "signatures": [key.sign(file, **options) for key in by]}


async def test_a_signed_workflow_is_accepted_and_its_signers_are_recorded(
    node: ApprovalsNode, keys: Keys
) -> None:
    await rules(node, SIGNED)
    first = await register(node, signed(1, keys.ann), 201)
    assert (first["id"], first["version"], first["signers"]) == ("refund", 1, ["ann"])
    await register(node, signed(2, keys.ann), 201)
    both = signed(1, keys.bob, keys.ann)
    await register(node, {**both, "signatures": ["".join(both["signatures"])]}, 200)
    versions = (await done(node, FAY, "GET", "/v1/workflows/refund/versions"))["versions"]
    assert [(each["version"], each["signers"]) for each in versions] == [(2, ["ann"]), (1, ["ann", "bob"])]
    assert (await done(node, FAY, "GET", "/v1/workflows/refund"))["workflow"] == workflow(1)


async def test_each_signature_fault_has_its_own_error(node: ApprovalsNode, keys: Keys) -> None:
    good = signed(1, keys.ann)
    for body, code, words in (
        (
            {**good, "file": signed(2)["file"]},
            "signature_mismatch",
            transcribed("ann"),
        ),
        (
            signed(1, keys.stranger),
            "signer_unknown",
            transcribed("<stranger>", "default"),
        ),
        (signed(1, keys.ann, keys.stranger), "signer_unknown", transcribed("signatures[1]")),
        (signed(1, keys.ann, namespace="git"), "signature_namespace", transcribed("git")),
        ({**good, "signatures": [good["signatures"][0][:150]]}, "signature_unusable", transcribed()),
        (
            {**good, "signatures": [good["signatures"][0] * 17]},
            "signature_unusable",
            transcribed("signatures_max=16"),
        ),
        ({**good, "id": "payout"}, "invalid_value", transcribed("refund", "payout")),
        ({**good, "workflow": workflow(2)}, "invalid_value", transcribed("file")),
        ({**good, "signers": ["ann", "bob"]}, "invalid_value", transcribed("ann")),
        ({"workflow": workflow(), "signers": ["ann"]}, "invalid_value", transcribed()),
        ({"workflow": workflow(), "signatures": good["signatures"]}, "missing_field", transcribed()),
        (signed(1), "missing_field", transcribed("file")),
    ):
        _, problem = await request_as(node, ART, "POST", "/v1/workflows", body)
        detail = problem["detail"].replace(keys.stranger.fingerprint, "<stranger>")
        assert (problem.get("code"), detail) == (code, words), problem
    assert (await done(node, ART, "GET", "/v1/workflows"))["workflows"] == []


async def test_a_key_counts_in_its_tenant_alone(node: ApprovalsNode, keys: Keys) -> None:
    eve, shop = "eve admins-everywhere", {"X-Thaiyyal-Tenant": "shop"}
    assert (
        await request_as(node, eve, "POST", "/v1/access/keys/ann", {"key": keys.stranger.public}, **shop)
    )[0] == 200
    assert (await request_as(node, eve, "POST", "/v1/workflows", signed(1, keys.stranger), **shop))[0] == 201
    assert (await register(node, signed(1, keys.stranger), 422, eve))["detail"] == transcribed("ann", "shop")
    assert "shop" not in (await register(node, signed(1, keys.stranger), 422, ROOT))["detail"]
    assert keys.stranger.fingerprint not in str(await done(node, ROOT, "GET", "/v1/access/keys"))


@pytest.mark.parametrize("resource", ["resource", 'resource in Tenant::"default"'])
async def test_no_route_bypasses_the_policy(node: ApprovalsNode, keys: Keys, resource: str) -> None:
    await register(node, {"workflow": workflow(0)})
    await rules(node, SIGNED.replace("resource", resource))
    await register(node, signed(1, keys.ann))  # This caches an allow decision.
    drawn = {"workflow": workflow(2), "workflow_id": "refund", "version": 2}
    await done(node, ART, "PUT", "/v1/drafts/mine-0001", drawn)
    renaming = {"workflow": workflow(1), "steps": {"a": "b"}}
    renamed = (await done(node, ART, "POST", "/v1/workflows:rename-steps", renaming))["workflow"]
    for path, body in (
        ("/v1/workflows", {"workflow": workflow(2), "if_version": 2}),
        ("/v1/workflows", {"workflow": workflow(0)}),
        ("/v1/workflows", {"workflow": workflow(1), "id": "copy"}),
        ("/v1/workflows", {"workflow": renamed}),
        ("/v1/workflows", signed(2, keys.bob)),
        ("/v1/executions", {"workflow": workflow(2)}),
        ("/v1/trials", {"workflow": workflow(2), "step": "a"}),
        ("/api/v1/workflow/save", {"name": "refund", "data": workflow(2)}),
        ("/api/v1/workflow/execute", workflow(2)),
    ):
        for who in (ART, ROOT):
            said = json.dumps(await done(node, who, "POST", path, body, 403))
            assert re.search(r'\bsigned\b[^"]*\bsignature\b[^"]*\bann\b', said), path
            assert "ssh-keygen -Y sign -n thaiyyal-workflow" in said
    batch = await done(node, ART, "POST", "/v1/executions:batch", {"executions": [{"workflow": workflow(2)}]})
    assert batch["executions"][0]["problem"]["code"] == "unsigned"
    claims = Caller("jwt:art", "default", "author", "jwt", permission="workflows:write", signers=("ann",))
    with acting_as(claims), pytest.raises(Unsigned):
        await node.ask(RegisterWorkflowMutation("refund", json.dumps(workflow(2)).encode()))
    listed = (await done(node, FAY, "GET", "/v1/workflows"))["workflows"]
    assert [(each["id"], each["version"]) for each in listed] == [("refund", 2)]


async def test_a_workflow_policy_covers_inline_workflows_only_if_it_names_them(node: ApprovalsNode) -> None:
    await rules(node, SIGNED.replace("resource", 'resource == Workflow::"refund"'))
    await register(node, {"workflow": workflow()}, 403)
    await register(node, {"workflow": workflow(), "id": "other"})
    await done(node, ART, "POST", "/v1/executions", {"workflow": workflow()}, 202)
    await rules(
        node,
        SIGNED.replace(" unless", ' when { resource in [Workflow::"refund", Workflow::"inline"] } unless'),
    )
    await done(node, ART, "POST", "/v1/executions", {"workflow": workflow()}, 403)


async def test_an_unsigned_draft_gets_no_permissions_of_its_workflow(
    node: ApprovalsNode,
) -> None:
    of_steps = (
        'permit (principal in Workflow::"refund", action == Action::"secret", resource == Secret::"db");'
    )
    start = {"workflow": workflow(2), "draft_of": "refund"}
    await register(node, {"workflow": workflow()})
    await rules(node, of_steps)
    assert (await done(node, ART, "POST", "/v1/executions", start, 202))["workflow_id"] == "refund (draft)"
    await rules(node, of_steps + SIGNED.replace("resource", 'resource == Workflow::"refund"'))
    assert (await done(node, ART, "POST", "/v1/executions", start, 202))["workflow_id"] == "refund (inline)"


@pytest.mark.parametrize(
    "asked",
    [
        'context.signers.contains("ann")',
        'context.signers.containsAll(["ann", "bob"])',
        'context.signers.containsAny(["ann", "eve"]) && principal in Role::"author"',
        "!context.signers.isEmpty()",
    ],
)
async def test_requests_that_cannot_be_signed_still_work(node: ApprovalsNode, keys: Keys, asked: str) -> None:
    await rules(node, SIGNED.replace('context.signers.contains("ann")', asked))
    await register(node, {"workflow": workflow()}, 403)
    await register(node, signed(1, keys.ann, keys.bob))
    assert "workflows:write" in (await done(node, ART, "GET", "/v1/whoami"))["permissions"]
    await done(node, ART, "PUT", "/v1/schedules/night", {"workflow": "refund", "when": {"cron": "0 3 1 1 *"}})
    await done(node, ART, "PUT", "/v1/calendars/days", {"closed": []})
    await done(node, "otto operators", "POST", "/v1/executions", {"workflow_id": "refund"}, 202)
    await done(node, ART, "DELETE", "/v1/schedules/night")
    await done(node, FAY, "DELETE", "/v1/workflows/refund", status=403)
    await done(node, ART, "DELETE", "/v1/workflows/refund")
    await rules(node, "")


async def test_other_conditions_of_a_signer_policy_apply_to_all_requests(
    node: ApprovalsNode, keys: Keys
) -> None:
    await rules(node, SIGNED.replace('("ann")', '("ann") && principal in Group::"admins"'))
    await register(node, signed(1, keys.ann), who=ROOT)
    assert (await register(node, signed(2, keys.ann), 403))["code"] == "forbidden"
    assert "rule signed" in (await done(node, ART, "DELETE", "/v1/workflows/refund", status=403))["detail"]


async def test_a_permit_for_signed_workflows_grants_nothing_else(node: ApprovalsNode, keys: Keys) -> None:
    await rules(node, f'permit (principal, {WRITE}, resource) when {{ context.signers.contains("ann") }};')
    await register(node, signed(1, keys.ann), 201, FAY)
    await register(node, {"workflow": workflow(2)}, 403, FAY)
    await done(node, FAY, "DELETE", "/v1/workflows/refund", status=403)


@pytest.mark.parametrize(
    "action", ["action", 'action in [Action::"workflows:write", Action::"workflows:read"]']
)
async def test_a_rule_that_would_ask_readers_for_signatures_is_refused(
    node: ApprovalsNode, action: str
) -> None:
    problem = await done(node, ROOT, "PUT", "/v1/access/rules", {"text": SIGNED.replace(WRITE, action)}, 400)
    assert f"write {WRITE}" in problem["detail"]


async def test_an_old_signed_version_cannot_return_without_approval(node: ApprovalsNode, keys: Keys) -> None:
    old = signed(1, keys.ann)
    await register(node, old)
    await done(node, ART, "DELETE", "/v1/workflows/refund")
    await register(node, signed(2, keys.ann))
    await rules(node, SIGNED + FOUR_EYES)
    await done(node, ART, "DELETE", "/v1/workflows/refund", status=202)
    await register(node, {"workflow": workflow(1)}, 403)  # These create no change request.
    await register(node, {**old, "file": signed(3)["file"]}, 422)
    await register(node, {**old, "if_version": 7}, 409)
    waits = await register(node, old, 202)
    assert (await done(node, FAY, "GET", "/v1/workflows/refund"))["workflow"] == workflow(2)
    async with node.client("fay", "finance") as fay:
        decision = await fay.approvals.get(waits["request"])
    lines = [" ".join(line.split()) for line in change_request_diff(decision)]
    assert change_text(decision) == "1 step changed"
    assert {'signers: ["ann"]', '- "expression": "2"', '+ "expression": "1"'} <= set(lines)
    assert old["file"] not in "".join(lines)
    assert (await agree(node, waits))["status"] == "done"
    newest = await done(node, FAY, "GET", "/v1/workflows/refund")
    assert (newest["workflow"], newest["signers"]) == (workflow(1), ["ann"])


async def test_a_change_request_is_checked_against_the_current_keys_and_policies(
    node: ApprovalsNode, keys: Keys
) -> None:
    await rules(node, FOUR_EYES)
    unsigned, by_ann = (
        await register(node, {"workflow": workflow()}, 202),
        await register(node, signed(1, keys.ann), 202),
    )
    await rules(node, FOUR_EYES + SIGNED)
    await done(node, ROOT, "DELETE", "/v1/access/keys/ann")
    assert (await agree(node, unsigned))["outcome"] == transcribed()
    assert re.sub(r"SHA256:[\w+/]+", "<key>", (await agree(node, by_ann))["outcome"]) == transcribed()
    await done(node, FAY, "GET", "/v1/workflows/refund", status=404)


async def test_adding_a_key_that_waives_an_approval_needs_that_approval(
    node: ApprovalsNode, keys: Keys
) -> None:
    await rules(node, f'@agree("1 of finance") {SIGNED}')
    await register(node, {"workflow": workflow()}, 202)
    await register(node, signed(1, keys.ann), 201)
    waits = await done(node, ROOT, "POST", "/v1/access/keys/ann", {"key": keys.stranger.public}, 202)
    await register(node, signed(2, keys.stranger), 422)
    assert (await agree(node, waits))["status"] == "done"
    await register(node, signed(2, keys.stranger), 201)


async def test_key_changes_need_approval_like_other_access_changes_and_no_private_key_is_stored(
    node: ApprovalsNode, keys: Keys
) -> None:
    await done(node, ART, "POST", "/v1/access/keys/art", {"key": keys.stranger.public}, 403)
    await rules(node, FOR_KEYS)
    await done(node, ART, "POST", "/v1/access/keys/art", {"key": keys.stranger.public}, 403)
    private = keys.stranger.path.read_text()
    problem = await done(node, ROOT, "POST", "/v1/access/keys/bob", {"key": private}, 400)
    assert problem["detail"] == transcribed()
    assert private.splitlines()[1] not in json.dumps(problem)
    assert (await done(node, ROOT, "GET", "/v1/decisions?all=1"))["decisions"] == []
    removal = await done(node, ROOT, "DELETE", "/v1/access/keys/bob", status=202)
    addition = await done(node, ROOT, "POST", "/v1/access/keys/bob", {"key": keys.stranger.public}, 202)
    assert (await agree(node, addition))["status"] == "done"
    assert (await agree(node, removal))["outcome"] == transcribed()


async def test_a_temporary_admin_needs_approval_to_add_a_key(node: ApprovalsNode, keys: Keys) -> None:
    given = {"role": "admin", "reason": "INC-812", "for_s": 3600, "who": "jwt:art"}
    await done(node, ROOT, "POST", "/v1/access/grants", given)
    waits = await done(node, ART, "POST", "/v1/access/keys/ann", {"key": keys.stranger.public}, 202)
    assert waits["waits_for"] == ["1 of role:admin"]


async def test_a_name_has_several_keys_and_a_key_one_name(node: ApprovalsNode, keys: Keys) -> None:
    async with node.client("root", "admins") as root:
        second = await root.access.add_key("ann", keys.stranger.public)
        assert await root.access.add_key("ann", keys.stranger.public) == second
        assert [key.name for key in await root.access.keys()] == ["ann", "ann", "bob"]
        await root.access.remove_key("ann", fingerprint=keys.ann.fingerprint)
    assert (await done(node, ROOT, "POST", "/v1/access/keys/eve", {"key": keys.bob.public}, 409))[
        "detail"
    ] == transcribed("bob")
    await done(node, ROOT, "POST", "/v1/access/keys/a,b", {"key": keys.ann.public}, 400)
    await done(node, ROOT, "DELETE", "/v1/access/keys/eve", status=404)
    await register(node, signed(1, keys.ann), 422)
    assert (await register(node, signed(1, keys.stranger)))["signers"] == ["ann"]


@pytest.mark.parametrize("limit", ["keys_per_tenant_max", "signers_max"])
async def test_keys_are_bounded(node: ApprovalsNode, keys: Keys, limit: str) -> None:
    state = node.v2.engine.replica.state
    state.limits = replace(state.limits, signers=replace(state.limits.signers, **{limit: 2}))
    problem = await done(node, ROOT, "POST", "/v1/access/keys/eve", {"key": keys.stranger.public}, 429)
    assert (problem["limit"], len(SIGNERS.of(state))) == (f"signers.{limit}", 2)


async def test_why_accepts_signers(node: ApprovalsNode) -> None:
    await rules(node, SIGNED)
    async with node.client("art", "authors") as art:
        without = await art.access.why("workflows:write", workflow="refund")
        assert (without["answer"], without["rules"], without["signers"]) == ("no", ["signed"], ["ann"])
        for signer, answer in (("ann", "yes"), ("bob", "no")):
            assert (await art.access.why("workflows:write", workflow="refund", signers=[signer]))[
                "answer"
            ] == answer
        assert (await art.access.why("workflows:write", secret="db"))["answer"] == "yes"


async def test_an_approver_is_warned_when_a_step_declassifies_data(node: ApprovalsNode) -> None:
    await register(node, {"workflow": workflow(1)})
    await rules(node, FOUR_EYES)
    nodes = [each | {"class": "none"} for each in workflow(1)["nodes"]]
    waits = await register(node, {"workflow": workflow(1) | {"nodes": nodes}}, 202)
    async with node.client("fay", "finance") as fay:
        decision = await fay.approvals.get(waits["request"])
    assert change_text(decision) == transcribed("1")
    assert "\n".join(change_request_diff(decision)) == transcribed()
