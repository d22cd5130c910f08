"""Callbacks, computed policies, started children and requests to other executions, on a real node."""

import json
import textwrap
import time
from contextlib import contextmanager
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from tests.features.code.test_privacy import seen_by
from tests.process.privacy.test_encryption import found_in_files
from tests.support.code_packages import deploy
from tests.support.nodes.embedded_node import embedded_node
from tests.support.rigs.classification_rig import options, person
from tests.waiting import eventually
from thaiyyal import SyncClient

pytestmark = [pytest.mark.shard("code-features"), pytest.mark.timeout(240)]

SHOP = """
    import asyncio
    from dataclasses import dataclass
    from decimal import Decimal
    from thaiyyal import CallFailed, Rejected, StepFailed, step_type, workflow

    @dataclass
    class Payment:
        amount: Decimal

    @step_type("note", effect="write")
    def note(path: str, text: str) -> None:
        with open(path, "a") as file:
            file.write(text + "\\n")

    @step_type("hang", effect="read")
    async def hang() -> None:
        await asyncio.Event().wait()

    @workflow
    async def rounds(ctx, path: str, count: int = 2):
        found = []
        for _ in range(count):
            callback = await ctx.callback(Payment)
            await ctx.call(note, path, callback.url)
            await ctx.signal("go")
            found.append(repr((await callback).amount))
        return found

    @workflow(classes={"callback": "personal"})
    async def private_callback(ctx, path: str):
        callback = await ctx.callback(str)
        await ctx.call(note, path, callback.url)
        return await callback

    @workflow
    async def limited(ctx, queue: str, timeout=None, start=None, beat=None):
        limited = ctx.with_policy(queue=queue, timeout_s=timeout, schedule_to_start_s=start, heartbeat_s=beat)
        try:
            await limited.call(hang)
        except CallFailed as error:
            return error.message

    @workflow(policy={"key": "inputs.name"})
    async def account(ctx, name: str, seen: list[str] | None = None):
        seen = seen or []
        while (payment := await ctx.signal("pay", Payment | None)) is not None:
            ctx.restart(seen=[*seen, repr(payment.amount)])
        return seen

    @workflow
    async def opener(ctx, name: str):
        id = await ctx.start(account, name)
        other = ctx.execution(id)
        for amount in ("1.5", "2.5", "3.5"):
            await other.signal("pay", Payment(Decimal(amount)))
        await ctx.execution(f"account/{name}").signal("pay", {"amount": "4.50"})
        return id

    @workflow
    async def inbox(ctx):
        return await ctx.signal("text")

    @workflow(classes={"text": "personal"})
    async def private_inbox(ctx):
        return await ctx.signal("text")

    @workflow
    async def approved(ctx):
        return (await ctx.approval(name="ok")).approved

    async def send(ctx, to, name, payload):
        other = ctx.execution(to)
        try:
            return await (other.cancel(payload) if name == "cancel" else other.signal(name, payload))
        except CallFailed as error:
            return error.code

    @workflow
    async def sender(ctx, to: str, name: str, payload=None):
        return await send(ctx, to, name, payload)

    @workflow(classes={"payload": "personal"})
    async def private_sender(ctx, to: str, name: str, payload=None):
        return await send(ctx, to, name, payload)

    @workflow(policy={"key": "inputs.name"})
    async def wallet(ctx, name: str):
        total = Decimal(0)

        @ctx.update("add")
        async def add(amount: Decimal) -> Payment:
            nonlocal total
            if not amount:
                raise Rejected("nothing to add")
            if amount > 100:
                await ctx.signal("go")
            if amount < 0:
                await ctx.sleep(0.01)
                raise StepFailed("negative")
            total += amount
            return Payment(total)

        await ctx.signal("close")

    @workflow(classes={"who": "personal"})
    async def profile(ctx, who: str):
        @ctx.update("who")
        def read(text: str | None = None) -> str:
            return who

        await ctx.signal("close")

    async def update(ctx, to, name, payload, type):
        try:
            return repr(await ctx.execution(to).update(name, payload, type=type))
        except CallFailed as error:
            return f"{error.code}: {error.message}"

    @workflow
    async def updater(ctx, to: str, name: str = "add", payload=None):
        return await update(ctx, to, name, payload, Payment)

    @workflow(classes={"execution": "personal"})
    async def private_updater(ctx, to: str, payload=None):
        return await update(ctx, to, "who", payload, str)

    @workflow
    async def token_sender(ctx, to: str, login: dict):
        return await send(ctx, to, "text", login["access_token"])
"""


@contextmanager
def running(folder, *more):
    with embedded_node(folder / "n", *options(folder), *more) as node:
        with node.client() as client:
            node.definitions = deploy(client, SHOP)
        yield node


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running(tmp_path_factory.mktemp("outside")) as node:
        yield node


@pytest.fixture
def client(node):
    with node.client() as client:
        yield client


def start(client, workflow, /, **inputs):
    return client.start(workflow_id=workflow, inputs=inputs).id


def ended(node, id):
    view = node.request("GET", f"/v1/executions/{id}?wait_s=30")
    return ended(node, view["restarted_as"]) if view.get("restarted_as") else view


def result(node, id):
    view = ended(node, id)
    assert view["status"] == "completed", view["error"]
    return view["final_output"]


def run(node, workflow, /, **inputs):
    with node.client() as client:
        return result(node, start(client, workflow, **inputs))


def url_in(path, number):
    return eventually(lambda: path.exists() and path.read_text().split()[number:], timeout_s=30)[0]


def post(url, body):
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    try:
        with urlopen(Request(url, data, {"Content-Type": "application/json"}), timeout=30) as response:
            return response.status
    except HTTPError as error:
        with error:
            return post(url, body) if error.code == 429 and not time.sleep(0.2) else error.code


# ---- callbacks


def test_a_callback_answers_only_its_own_round(node, client, tmp_path):
    id = start(client, "rounds", path=str(path := tmp_path / "urls"))
    first = url_in(path, 0)
    assert post(first, {"amount": "much"}) == 422
    assert post(first, b'{"amount": 0.12345678901234567891}') == 422
    assert post(first[:-1] + ("1" if first[-1] == "0" else "0"), {"amount": "1"}) == 404
    assert post(first, {"amount": "1.50"}) == 200  # The function does not wait for it yet.
    client.signal(id, "go")
    second = url_in(path, 1)
    assert [post(first, {"amount": "1.50"}), post(first, {"amount": "9"})] == [200, 410]
    assert first.rpartition(".")[2] not in seen_by(person(node, "viewer"), id)
    client.signal(id, "go")
    assert post(second, {"amount": "2.50"}) == 200
    assert result(node, id) == ["Decimal('1.50')", "Decimal('2.50')"]


def test_a_fork_at_a_callback_gets_a_url_of_its_own(node, client, tmp_path):
    id = start(client, "rounds", path=str(path := tmp_path / "urls"), count=1)
    client.signal(id, "go")
    assert post(url_in(path, 0), {"amount": "1"}) == 200
    result(node, id)
    fork = client.fork(id, "callback_url", repeat_writes=True).id
    assert post(url_in(path, 1), {"amount": "2"}) == 200
    client.signal(fork, "go")
    assert result(node, fork) == ["Decimal('2')"]


def test_the_payload_of_a_callback_can_be_classified(node, client, tmp_path):
    id, who = start(client, "private_callback", path=str(path := tmp_path / "urls")), "cb7391@example.org"
    assert post(url_in(path, 0), who) == 200
    assert result(node, id) == who
    assert who not in seen_by(person(node, "viewer"), id)
    assert found_in_files(node.data_dir, who) == []


# ---- computed policies


@pytest.mark.parametrize(
    ("limit", "text"), [("timeout", "took longer"), ("beat", "heartbeat_s"), ("start", "schedule_to_start_s")]
)
def test_a_computed_limit_ends_the_call(node, limit, text):
    node.request("POST", "/v1/queues/paused/pause", {})
    assert text in run(node, "limited", queue="paused" if limit == "start" else "open", **{limit: 0.2})


def test_a_call_waits_in_its_computed_queue_and_so_does_that_of_a_fork(node, client):
    node.request("POST", "/v1/queues/slow/pause", {})
    id = start(client, "limited", queue="slow", timeout=0.1)
    eventually(lambda: "slow" in json.dumps(node.request("GET", f"/v1/executions/{id}/why")))
    node.request("POST", "/v1/queues/slow/resume", {})
    assert "took longer" in result(node, id)
    assert "took longer" in result(node, client.fork(id, "hang").id)


# ---- other executions


def test_a_started_child_gets_signals_by_id_and_by_key_across_its_restarts(node, client):
    child = run(node, "opener", name="ann")
    assert run(node, "sender", to="account/ann", name="pay") is None
    assert result(node, child) == [f"Decimal('{each}')" for each in ("1.5", "2.5", "3.5", "4.50")]


def test_a_refused_signal_has_the_code_of_the_api(node, client):
    account, approval = start(client, "account", name="bob"), start(client, "approved")
    with SyncClient(node.address, token=node.token, tenant="other") as other:
        deploy(other, SHOP)
        foreign = start(other, "inbox")
    for to, name, payload, code in [
        ("account/nobody", "pay", None, "not_found"),
        ("bob", "pay", None, "not_found"),
        (foreign, "text", None, "not_found"),
        (foreign, "cancel", "", "not_found"),
        (account, "other", None, "signal_unknown"),
        (account, "pay", {"amount": "much"}, "signal_invalid"),
        (account, "pay", "x" * 1_100_000, "invalid_data"),
        (approval, "ok", {"approved": True}, "not_an_approver"),
    ]:
        assert run(node, "sender", to=to, name=name, payload=payload) == code, (to, name)
    client.signal(account, "pay")
    assert result(node, account) == []
    assert run(node, "sender", to=account, name="pay") == "conflict"


def test_a_cancellation_has_its_reason_and_is_audited(node, client):
    account = start(client, "account", name="eve")
    sender = start(client, "sender", to="account/eve", name="cancel", payload="left")
    assert ended(node, account)["error"]["message"] == "cancelled: left"
    assert run(node, "sender", to=account, name="cancel", payload="") is None
    records = eventually(lambda: node.request("GET", f"/v1/audit?who=execution:{sender}")["records"])
    assert [(each["action"], each["target"]) for each in records] == [("cancelExecution", account)]


def test_an_update_returns_its_result_or_raises_its_error(node, client):
    wallet = start(client, "wallet", name="ann")
    for to, name, payload, expected in [
        (wallet, "add", "1.50", "Payment(amount=Decimal('1.5'))"),
        ("wallet/ann", "add", "1.25", "Payment(amount=Decimal('2.75'))"),
        (wallet, "add", 0, "update_rejected: nothing to add"),
        (wallet, "add", -1, "update_failed: "),
        (wallet, "add", "much", "payload_invalid: "),
        (wallet, "close", None, "handler_unknown: "),
    ]:
        assert run(node, "updater", to=to, name=name, payload=payload).startswith(expected)
    assert run(node, "sender", to=wallet, name="add", payload=1) == "signal_unknown"
    client.signal(wallet, "close")
    result(node, wallet)
    assert run(node, "updater", to=wallet, payload=1).startswith("conflict: ")


@pytest.mark.slow
def test_a_slow_update_runs_once_while_its_sender_polls(node, client):
    wallet = start(client, "wallet", name="bob")
    updater = start(client, "updater", to="wallet/bob", payload=500)
    eventually(lambda: any(each.step == "sleep" for each in client.history(updater)), timeout_s=60)
    client.signal(wallet, "go")
    assert result(node, updater) == "Payment(amount=Decimal('500'))"
    assert [each.type for each in client.history(wallet)].count("update_accepted") == 1


def test_a_classified_reply_reaches_only_a_call_with_its_class(node, client):
    profile = start(client, "profile", who=(who := "reply7391@example.org"))
    assert run(node, "updater", to=profile, name="who").startswith("class_missing: ")
    assert "update_accepted" not in [each.type for each in client.history(profile)]
    assert result(node, updater := start(client, "private_updater", to=profile, payload="public")) == repr(
        who
    )
    assert who not in seen_by(person(node, "viewer"), updater)
    assert found_in_files(node.data_dir, who) == []


def test_a_fork_preview_sends_nothing_and_lists_the_request_as_a_write(node, client):
    account = start(client, "account", name="fay")
    sender = start(client, "sender", to="account/fay", name="pay", payload={"amount": "1"})
    result(node, sender)
    assert len(client.fork(sender, "execution", dry_run=True).writes_again) == 1
    result(node, client.fork(sender, "execution", repeat_writes=True).id)
    client.signal("account/fay", "pay")
    assert result(node, account) == ["Decimal('1')"] * 2


def test_a_replay_sends_nothing(node, client, tmp_path, monkeypatch):
    child = result(node, opener := start(client, "opener", name="ida"))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "shop.py").write_text(textwrap.dedent(SHOP))
    done = node.cli("debug", "replay", opener, "--load", "shop")
    assert done.returncode == 0, done.stdout + done.stderr
    client.signal("account/ida", "pay")
    assert len(result(node, child)) == 4


def test_a_classified_payload_reaches_only_a_signal_with_its_class(node, client):
    plain, private, who = start(client, "inbox"), start(client, "private_inbox"), "sig7391@example.org"
    assert run(node, "private_sender", to=plain, name="text", payload=who) == "class_missing"
    assert run(node, "private_sender", to=private, name="text", payload=who) is None
    assert result(node, private) == who
    assert run(node, "private_sender", to=plain, name="cancel", payload=who) is None
    assert ended(node, plain)["error"]["message"] == "cancelled: [personal]"
    assert who not in seen_by(person(node, "viewer"), private)
    assert found_in_files(node.data_dir, who) == []


def test_a_credential_stays_masked_in_its_receiver(node, client):
    inbox, token = start(client, "inbox"), "ya29-a0Af7391xyzXYZ7391"
    run(node, "token_sender", to=inbox, login={"access_token": token})
    assert result(node, inbox) == token
    assert token not in seen_by(person(node, "viewer"), inbox)


@pytest.mark.slow
def test_an_encrypted_tenant_stores_no_payload_and_no_reason_in_plaintext(tmp_path):
    with running(tmp_path, "--encrypt-payloads") as node, node.client() as client:
        inbox, account, text = start(client, "inbox"), start(client, "account", name="key7391"), "text7391"
        run(node, "sender", to=inbox, name="text", payload=text * 10_000)
        run(node, "sender", to="account/key7391", name="cancel", payload=text)
        assert result(node, inbox) == text * 10_000
        assert "7391" in run(node, "updater", to=start(client, "wallet", name="a"), payload="0.7391")
        assert text in run(node, "private_updater", to=start(client, "profile", who=text))
        assert ended(node, account)["error"]["message"] == f"cancelled: {text}"
        assert found_in_files(node.data_dir, text) == found_in_files(node.data_dir, "key7391") == []


def test_access_rules_apply_to_the_responsible_user_and_to_the_author(node, client):
    rule = """
        @id("accounts")
        forbid (principal, action == Action::"executions:operate", resource == Workflow::"account")
        unless { context.parent == "opener" };
    """
    author, account = person(node, "author"), start(client, "account", name="gil")
    node.request("PUT", "/v1/access/rules", {"text": rule})
    try:
        for to in (account, "account/gil", "account/unknown"):
            body = {"workflow_id": "sender", "inputs": {"to": to, "name": "cancel", "payload": ""}}
            assert result(node, author("POST", "/v1/executions", body)["id"]) == "forbidden"
        result(
            node, author("POST", "/v1/executions", {"workflow_id": "opener", "inputs": {"name": "hal"}})["id"]
        )
        author("POST", "/v1/workflows", {"workflow": node.definitions["opener"]})
        with pytest.raises(HTTPError) as raised:
            author("POST", "/v1/workflows", {"workflow": node.definitions["sender"]})
        with raised.value:
            assert raised.value.code == 403
    finally:
        node.request("PUT", "/v1/access/rules", {"text": "", "remove_all": True})
