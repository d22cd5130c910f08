"""Forks of code workflows, on a node."""

import time
from datetime import datetime

import pytest

from tests.support.code_packages import deploy
from tests.support.nodes.embedded_node import embedded_node
from tests.support.rigs.classification_rig import options
from tests.waiting import eventually
from thaiyyal import ApiError, ExecutionFailed

pytestmark = pytest.mark.shard("code-debugging")

SHOP = """\
import asyncio, os
from thaiyyal import CallFailed, StepFailed, step_type, workflow

@step_type("price", effect="read")
async def price(item: str) -> int:
    return len(item)

@step_type("send", effect="write")
async def send(what, ctx):
    if what == "lost":
        raise StepFailed("no response", code="outcome_unknown", retryable=False)
    return [what, ctx.execution_id]

@step_type("mail", effect="write")
async def mail(what, ctx):
    return [what, ctx.execution_id]

@step_type("once", effect="write")
async def once(origin: str, ctx):
    if origin == ctx.execution_id:
        raise StepFailed("only a fork succeeds", retryable=False)

@step_type("whoami", effect="read")
async def whoami(ctx):
    return ctx.execution_id

@workflow
async def order(ctx, items: list[str], note: str = ""):
    total = sum([await ctx.call(price, item=item) for item in items])
    receipt = await ctx.call(send, total)
    print("charged")
    mailed = await ctx.call(mail, f"{note}about {ctx.execution_id}")
    return [receipt, mailed, "first"]

@workflow
async def both(ctx):
    return await asyncio.gather(*(ctx.call(send, what) for what in "abc"))

@workflow
async def saga(ctx):
    await ctx.call(send, "charge")
    ctx.undo(once, "refund")
    await ctx.call(price, item="tea")
    ctx.undo(mail, "release")
    if await ctx.signal("go") == "fail":
        raise StepFailed("no")

@step_type("slow", effect="write")
async def slow(what):
    while not os.path.exists(what):
        await asyncio.sleep(0.01)

@workflow
async def loser(ctx, flag: str):
    task = asyncio.create_task(ctx.with_policy(undo=mail).call(slow, flag))
    await ctx.signal("lost")
    task.cancel()
    await ctx.signal("go")

@workflow
async def flaky(ctx):
    await ctx.call(once, await ctx.call(whoami))
    return "done"

@workflow
async def doubt(ctx):
    await ctx.call(send, "lost")

@step_type("send_safely", repeatable=True)
async def send_safely(ctx):
    raise StepFailed("no response", code="outcome_unknown", retryable=False)

@workflow
async def safe_doubt(ctx):
    await ctx.with_policy(retry={"non_retryable": ["outcome_unknown"]}).call(send_safely)

@workflow
async def waits(ctx, seconds: float):
    try:
        async with asyncio.timeout(seconds):
            return [await ctx.signal("first"), await ctx.signal("second")]
    except TimeoutError:
        return "late"

@workflow
async def tidy(ctx):
    try:
        await ctx.signal("go")
    finally:
        await ctx.call(send, "tidy")

@workflow
async def asks(ctx, amount: int):
    await ctx.call(price, item="tea")
    await ctx.approval(title="Pay?")
    return await ctx.call(send, amount)

@workflow
async def parent(ctx):
    return [await ctx.child(both), await ctx.call(send, "after")]

@workflow(subject="inputs.email")
async def member(ctx, email: str):
    await ctx.call(price, item="tea")
    return (await ctx.call(send, email))[0]

@workflow
async def three(ctx):
    await ctx.call(send, "first")
    await ctx.call(send, "lost")
    await ctx.call(mail, "third")

@workflow
async def each(ctx):
    for what in ("first", "lost", "third"):
        await ctx.call(send, what)
"""


@pytest.fixture(scope="module", params=[(), ("--encrypt-payloads",)], ids=["plain", "encrypted"])
def node(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("forks")
    with embedded_node(folder / "node", *options(folder), *request.param) as node:
        with node.client() as client:
            deploy(client, SHOP)
        yield node


@pytest.fixture(scope="module")
def client(node):
    with node.client() as client:
        yield client


@pytest.fixture(scope="module")
def order(client):
    return client.run(workflow_id="order", inputs={"items": ["tea", "milk"]}).id


def ended(client, id):
    try:
        return client.wait(id, timeout_s=30)
    except ExecutionFailed as failed:
        return failed.execution


def forked(client, id, step=None, **how):
    return ended(client, client.fork(id, step, repeat_writes=True, **how).id)


def refusal(client, id, step=None, **how):
    with pytest.raises(ApiError) as raised:
        client.fork(id, step, **how)
    assert raised.value.status == 409
    return str(raised.value)


def events(client, id, type, step):
    return [each for each in client.history(id) if (each.type, each.step) == (type, step)]


def waiting_at(client, id, step):
    return eventually(lambda: events(client, id, "step_waiting", step), what=step, timeout_s=30)[-1].seq


def ran(client, id):
    """Return the calls that an execution has completed itself."""
    return [each.step for each in client.history(id) if each.type == "step_completed" and each.path]


def seconds(event):
    return datetime.fromisoformat(event.time).timestamp()


def places(steps):
    return [(each.step, *each.path) for each in steps]


def test_a_fork_at_any_event_repeats_only_the_writes_after_it(client, order):
    charged, mailed = (events(client, order, "step_completed", step)[0].seq for step in ("send", "mail"))
    for event in client.history(order):
        preview, fork = client.fork(order, at=event.seq, dry_run=True), forked(client, order, at=event.seq)
        charger, mailer = (order if event.seq >= seq else fork.id for seq in (charged, mailed))
        assert fork.final_output == [[7, charger], [f"about {mailer}", mailer], "first"], event
        assert len(preview.writes_again) == [charger, mailer].count(fork.id)
        assert [each.step for each in preview.runs] == ran(client, fork.id)


def test_a_fork_from_a_call_reuses_the_earlier_ones_and_their_log_lines(client, order):
    preview, fork = client.fork(order, "mail", dry_run=True), forked(client, order, "mail")
    assert places(preview.reused) == [("price", 0), ("price", 1), ("send", 2)]
    assert places(preview.writes_again) == [("mail", 3)]
    assert (ran(client, fork.id), list(client.logs(fork.id))) == (["mail"], [])
    assert ran(client, forked(client, order, "price", path=[1]).id) == ["price", "send", "mail"]
    assert len(ran(client, forked(client, order, "order").id)) == 4
    assert "price[0] to price[1]" in refusal(client, order, "price")
    assert "price[2]" in refusal(client, order, "price", path=[2])


def test_a_fork_of_a_fork_can_be_debugged_and_forked(client, order):
    first = forked(client, order, "mail")
    assert client.stack(first.id, 1).tasks[0].frames[0].locals["receipt"] == [7, order]
    assert forked(client, first.id, at=len(client.history(first.id))).final_output == first.final_output


def test_concurrent_writes_are_not_repeated(client):
    id = client.run(workflow_id="both").id
    for number in range(3):
        fork = forked(client, id, "send", path=[number])
        assert [by for _, by in fork.final_output] == [fork.id if at == number else id for at in range(3)]


def test_inputs_and_results_may_change_unless_a_reused_call_would_differ(client, order):
    fork = forked(client, order, "mail", inputs={"items": ["tea", "milk"], "note": "news "})
    assert fork.final_output[:2] == [[7, order], [f"news about {fork.id}", fork.id]]
    assert forked(client, order, "send", results={"price[0]": 100}).final_output[0][0] == 104
    assert forked(client, order, "send", results={"send[2]": "given"}).final_output[0] == "given"
    assert forked(client, order, "order", inputs={"items": ["rice"]}).final_output[0][0] == 4
    assert "shop.py:29" in refusal(client, order, "send", inputs={"items": ["rice"]})
    assert "shop.py:30" in refusal(client, order, "mail", results={"price[0]": 100})
    assert "mail[3]" in refusal(client, order, "send", results={"mail[3]": 1})


def test_another_version_continues_if_it_makes_the_same_calls(client, order):
    changed = SHOP.replace('"first"]', '"second"]')
    deploy(client, changed, version="2")
    deploy(client, SHOP.replace("item=item", "item=item.upper()"), version="3")
    deploy(client, SHOP, version="4")
    assert forked(client, order, "mail", version=2).final_output[::2] == [[7, order], "second"]
    assert "TEA" in refusal(client, order, "mail", version=3)
    assert forked(client, order, "price", path=[0], version=3).status == "completed"
    graph = {"language": 2, "nodes": [{"id": "a", "type": "set", "data": {"values": {}}}]}
    assert "graph" in refusal(client, order, at=1, workflow=graph)


def test_the_call_that_failed_the_function_runs_again(client):
    id = ended(client, client.start(workflow_id="flaky").id).id
    [failed] = events(client, id, "step_failed", "once")
    for how in ({"step": "once"}, {"at": failed.seq}, {"at": len(client.history(id))}):
        fork = forked(client, id, **how)
        assert (fork.final_output, ran(client, fork.id)) == ("done", ["once"])


def test_a_dry_run_names_an_in_doubt_write(client):
    id = ended(client, client.start(workflow_id="doubt").id).id
    assert [each.in_doubt for each in client.fork(id, "send", dry_run=True).writes_again] == [True]


@pytest.mark.parametrize(("workflow", "listed"), [("three", ["send", "mail"]), ("each", ["send"])])
def test_a_dry_run_allows_for_the_calls_that_the_original_never_reached(client, workflow, listed):
    id = ended(client, client.start(workflow_id=workflow).id).id
    lost = client.calls(id)[1].step
    how = {"at": len(client.history(id)), "results": {f"{lost}[1]": "by hand"}}
    preview = client.fork(id, dry_run=True, **how)
    assert places(preview.runs) == [(step,) for step in listed]
    assert len(ran(client, forked(client, id, **how).id)) == 1


def test_a_fork_compensates_only_its_own_writes_and_reuses_no_compensated_one(client):
    def undone(step, **how):
        fork = client.fork(id, step, repeat_writes=True, **how).id
        client.signal(fork, "go", "fail")
        ended(client, fork)
        return [each.step for each in client.history(fork) if each.type == "compensation_completed"]

    id = client.start(workflow_id="saga").id
    at = waiting_at(client, id, "go")
    [charged] = events(client, id, "step_completed", "send")
    assert "undo_once[1]" in client.fork(id, "go", dry_run=True).lines[-1]
    assert undone("go") == undone(None, at=at) == undone(None, at=charged.seq) == ["undo_mail"]
    assert undone("undo_once") == undone("send") == ["undo_mail", "undo_once"]
    client.signal(id, "go", "fail")
    ended(client, id)
    assert "send[0]" in refusal(client, id, "go")
    assert "send[0]" in refusal(client, id, at=at)
    assert undone("send") == ["undo_mail", "undo_once"]
    assert undone("go", results={"send[0]": "by hand"}) == ["undo_mail"]


def test_a_fork_neither_repeats_nor_compensates_a_loser_that_its_source_has_compensated(client, tmp_path):
    id = client.start(workflow_id="loser", inputs={"flag": str(tmp_path / "flag")}).id
    eventually(
        lambda: [
            each for each in client.why(id)["reasons"] if (each["step"], each["code"]) == ("slow", "running")
        ],
        what="the write",
    )
    client.signal(id, "lost")
    waiting_at(client, id, "go")
    (tmp_path / "flag").touch()
    eventually(lambda: events(client, id, "compensation_completed", "slow"), what="the compensation")
    client.signal(id, "go")
    assert ended(client, id).status == "completed"
    fork = client.fork(id, "go").id
    client.signal(fork, "go")
    assert (ended(client, fork).status, ran(client, fork)) == ("completed", ["go"])


def test_a_timer_keeps_its_remaining_time_and_unread_signals_are_copied(client):
    id = client.start(workflow_id="waits", inputs={"seconds": 1000}).id
    waiting_at(client, id, "first")
    waiting_at(client, id, "sleep")
    eventually(lambda: time.time() > seconds(client.history(id)[-1]) + 0.1)
    client.signal(id, "second", 2)
    history = client.history(id)
    fork = client.fork(id, at=history[-1].seq).id
    waiting_at(client, fork, "sleep")
    [before], [after] = (events(client, each, "step_waiting", "sleep") for each in (id, fork))
    left = before.detail["until"] - seconds(history[-1])
    assert after.detail["until"] - seconds(after) == pytest.approx(left, abs=5e-3)
    client.signal(fork, "first", 1)
    assert ended(client, fork).final_output == [1, 2]


def test_a_call_that_timed_out_gets_a_new_timeout(client):
    id = client.run(workflow_id="waits", inputs={"seconds": 0.01}).id
    fork = client.fork(id, "first", inputs={"seconds": 1000}).id
    client.signal(fork, "first", 1)
    client.signal(fork, "second", 2)
    assert ended(client, fork).final_output == [1, 2]


def test_a_fork_cannot_start_in_the_cleanup_after_a_cancellation(client):
    id = client.start(workflow_id="tidy").id
    waiting_at(client, id, "go")
    client.cancel(id)
    ended(client, id)
    assert "cleanup" in refusal(client, id, "send")
    assert "cleanup" in refusal(client, id, at=len(client.history(id)))
    fork = client.fork(id, "go", repeat_writes=True).id
    client.signal(fork, "go")
    assert ended(client, fork).status == "completed"


def test_an_approval_is_not_reused_for_other_values(client):
    id = client.start(workflow_id="asks", inputs={"amount": 1}).id
    waiting_at(client, id, "approval")
    client.signal(id, "approval:approval", {"approved": True})
    ended(client, id)
    assert forked(client, id, "send").final_output[0] == 1
    assert "approval[1]" in refusal(client, id, "send", inputs={"amount": 1000})
    assert "approval[1]" in refusal(client, id, "send", results={"price[0]": 1000})


def test_a_finished_child_is_reused_and_any_other_starts_again(client):
    origin = client.run(workflow_id="parent")
    assert forked(client, origin.id, "send").final_output[0] == origin.final_output[0]
    at = waiting_at(client, origin.id, "both")
    assert places(client.fork(origin.id, at=at, dry_run=True).writes_again) == [("both", 0), ("send", 1)]
    assert forked(client, origin.id, at=at).final_output[0] != origin.final_output[0]
    assert "had not ended" in refusal(client, origin.id, at=at, results={"both[0]": {}})


def test_a_fork_can_have_the_inputs_of_another_person_until_the_original_is_erased(client):
    id = client.run(workflow_id="member", inputs={"email": "ann@example.org"}).id
    assert forked(client, id, "send").final_output == "ann@example.org"
    assert forked(client, id, "send", inputs={"email": "bob@example.org"}).final_output == "bob@example.org"
    client.erasure.erase("ann@example.org", why="test", shared=True)
    eventually(lambda: client.stack(id).problem, what="the erasure", timeout_s=30)
    assert "erased" in refusal(client, id, "send")


def test_a_call_is_sent_again_only_with_consent_or_if_it_is_repeatable(client):
    unsure, safe = (ended(client, client.start(workflow_id=name).id) for name in ("doubt", "safe_doubt"))
    for call in (lambda: client.retry(unsure.id), lambda: client.fork(unsure.id, "send")):
        with pytest.raises(ApiError, match=r"consent_required: .*send\[0\]"):
            call()
    assert safe.error.code == "outcome_unknown"
    for id in (client.retry(unsure.id, resend_unknown=True).id, client.retry(safe.id).id):
        assert "execution_retried" in [each.type for each in client.history(ended(client, id).id)]
    with pytest.raises(ApiError, match="consent_required"):  # A new key defeats the service's deduplication.
        client.fork(safe.id, "send_safely")


def test_a_second_fork_needs_consent_only_for_a_call_that_the_first_has_made_itself(client):
    id = client.run(workflow_id="order", inputs={"items": ["tea"]}).id
    mailed = events(client, id, "step_completed", "mail")[0].seq
    first = ended(client, client.fork(id, at=mailed).id)
    assert ended(client, client.fork(id, at=mailed).id).final_output == first.final_output
    assert ended(client, client.fork(first.id, at=client.history(first.id)[-1].seq).id).status == "completed"
    again = forked(client, id, "mail").id
    assert "mail[2]" in refusal(client, first.id, "mail")
    assert f"mail[2] in fork {again}" in "\n".join(client.fork(id, "mail", dry_run=True).lines)
