"""The API sends a write a second time only with the caller's consent, and asks for none if nothing can repeat."""

import json
from urllib.request import Request, urlopen

import pytest

from tests.features.dead_letters.shop import DEAD_LETTER, PRICE
from tests.support.rigs.classified_data import flow, step
from tests.waiting import eventually
from thaiyyal.client import ApiError

PAUSE = {"policy": {"on_exhausted": "pause"}}
BAD = step("bad", "expression", expression="1 / 0")


def refusal(field, call, *arguments, **options):
    """Return the message with which a call is refused for lack of `field`."""
    with pytest.raises(ApiError) as refused:
        call(*arguments, **options)
    error = refused.value
    assert (error.status, error.code, error.problems[0]["path"]) == (409, "consent_required", field)
    return error.detail


def status(shop, id):
    return shop.client.wait(id, timeout_s=30).status


def test_a_retry_resends_an_in_doubt_write_only_with_consent(shop):
    id = shop.failed(shop.order("retried", 504))
    assert f"executions resolve {id} pay --took-effect" in refusal("resend_unknown", shop.client.retry, id)
    assert (shop.client.get(id).status, len(shop.keys("retried"))) == ("failed", 1)
    shop.client.retry(id, resend_unknown=True)
    assert (status(shop, id), shop.keys("retried")) == ("completed", [f"{id}:pay"] * 2)


def test_a_refused_write_is_retried_and_forked_without_consent(shop):
    id = shop.failed(shop.order("declined", 402))
    assert status(shop, shop.client.fork(id, "price").id) == "completed"
    id = shop.failed(shop.order("declined_too", 402))
    assert status(shop, shop.client.retry(id).id) == "completed"


def test_a_retry_of_several_executions_continues_only_those_that_need_no_consent(shop):
    unsure, declined = shop.failed(shop.order("first", 504)), shop.failed(shop.order("second", 402))
    assert "--resend-unknown" in shop.cli("executions", "retry", unsure, declined, status=4).stderr
    assert (status(shop, unsure), status(shop, declined)) == ("failed", "completed")


def test_a_skip_needs_consent_only_for_the_other_writes(shop):
    own = shop.failed(shop.order("own", 504))
    assert shop.client.why(own)["to_change"].endswith(f"executions retry {own} --resend-unknown")
    assert status(shop, shop.client.skip(own, "pay", {}).id) == "completed"
    waits = step("waits", "wait_signal", name="go")
    id = shop.client.start(
        flow(PRICE, shop.pay("other", 504, DEAD_LETTER), waits, BAD, edges="price>pay waits>bad")
    ).id
    eventually(lambda: shop.client.dead_letters.list(execution=id)[0], what="a dead letter", every_s=0.01)
    shop.client.signal(id, "go")
    assert status(shop, id) == "failed"
    assert "pay" in refusal("resend_unknown", shop.client.skip, id, "bad", 1)
    assert "--resend-unknown" in shop.cli("executions", "skip", id, "bad", status=2).stderr
    assert status(shop, shop.client.skip(id, "bad", 1, resend_unknown=True).id) == "completed"
    assert shop.keys("other") == [f"{id}:pay"] * 2


@pytest.mark.parametrize("way", ["redrive", "resume", "child", "loop"])
def test_a_dead_letter_resends_an_in_doubt_write_only_with_consent(shop, way):
    each = step("each", "for_each", DEAD_LETTER, items="{{ [1] }}")
    workflow = {
        "redrive": lambda: shop.order(way, 504, DEAD_LETTER),
        "resume": lambda: shop.order(way, 504, PAUSE),
        "child": lambda: shop.parent("unsure", shop.order("inner", 504), DEAD_LETTER),
        "loop": lambda: flow(each, shop.pay(way, 504), edges="each.item>pay"),
    }[way]()
    letter, client, name = shop.letter(workflow), shop.client, "inner" if way == "child" else way
    call, id = (
        (client.resume, letter.execution_id) if way == "resume" else (client.dead_letters.redrive, letter.id)
    )
    assert "pay" in refusal("resend_unknown", call, id)
    words = ("executions", "resume") if way == "resume" else ("dead-letters", "redrive", "--yes")
    assert "--resend-unknown" in shop.cli(*words, id, status=2).stderr
    [key] = shop.keys(name)
    assert (status(shop, call(id, resend_unknown=True).id), shop.keys(name)) == ("completed", [key, key])


def test_resuming_redrives_a_refused_write_without_consent(shop):
    id = shop.letter(shop.order("paused", 402, PAUSE)).execution_id
    assert status(shop, shop.client.resume(id).id) == "completed"


def test_a_bulk_redrive_changes_nothing_if_one_dead_letter_needs_consent(shop):
    def letter(status):
        shop.client.register_workflow(shop.order(f"bulk{status}", status, DEAD_LETTER), workflow_id="bulk")
        id = shop.client.start(workflow_id="bulk").id
        return eventually(lambda: shop.client.dead_letters.list(execution=id)[0], what="it", every_s=0.01)[0]

    declined, unsure = letter(402), letter(504)
    text = refusal("resend_unknown", shop.client.dead_letters.redrive_all, workflow="bulk")
    assert (f"({unsure.id})" in text, f"({declined.id})" in text) == (True, False)
    words = "dead-letters", "redrive", "--workflow", "bulk", "--yes"
    assert "--resend-unknown" in shop.cli(*words, status=2).stderr
    assert shop.cli(*words, "--resend-unknown").stdout.startswith("2 of 2")


def test_a_compensation_resends_its_in_doubt_write_only_with_consent(shop):
    hold = step("hold", "http", {"policy": {"undo": "pay"}}, method="POST", url=shop.sink.url("hold-200"))
    letter = shop.letter(flow(hold, BAD, shop.pay("refund", 504, body={}), edges="hold>bad"))
    assert f"dead-letters resolve {letter.id}" in refusal(
        "resend_unknown", shop.client.dead_letters.redrive, letter.id
    )
    id = shop.client.dead_letters.redrive(letter.id, resend_unknown=True).id
    assert (status(shop, id), len(shop.keys("refund")), len(set(shop.keys("refund")))) == ("failed", 2, 1)
    shop.client.fork(id, "hold", paused=True)  # Its only write is compensated.


@pytest.mark.parametrize("start", [{"from_step": "price"}, {"at": 1}])
def test_a_fork_repeats_a_completed_write_only_with_consent(shop, start):
    name = f"forked{len(str(start))}"
    id = shop.client.run(shop.order(name, 200)).id
    assert "twice: pay." in refusal("repeat_writes", shop.client.fork, id, **start)
    assert len(shop.keys(name)) == 1
    fork = shop.client.fork(id, repeat_writes=True, **start).id
    assert (status(shop, fork), shop.keys(name)) == ("completed", [f"{id}:pay", f"{fork}:pay"])


def test_a_fork_names_the_iterations_that_it_repeats_but_not_a_refused_one(shop):
    each = step("each", "for_each", items="{{ [200, 402] }}", max_concurrency=1)
    pay = step("pay", "http", method="POST", url=shop.sink.url("item-") + "{{ item }}")
    id = shop.failed(flow(each, pay, edges="each.item>pay"))
    assert "twice: pay[0]." in refusal("repeat_writes", shop.client.fork, id, "each")
    assert status(shop, shop.client.fork(id, "pay", path=[1]).id) == "completed"


def test_a_fork_needs_consent_for_a_child_only_if_that_has_written(shop):
    pure = shop.client.run(shop.parent("pure", flow(PRICE))).id
    assert status(shop, shop.client.fork(pure, "price").id) == "completed"
    paid = shop.client.run(shop.parent("outer", shop.parent("paying", shop.order("paid", 200)))).id
    child = shop.keys("paid")[0].partition(":")[0]
    assert f"pay in child {child}" in refusal("repeat_writes", shop.client.fork, paid, "price")


def test_a_fork_needs_consent_for_a_write_that_a_live_origin_has_yet_to_send(shop):
    waits = step("waits", "wait_signal", name="go")
    id = shop.client.start(flow(waits, shop.pay("later", 200, body={}), edges="waits>pay")).id
    assert "pay" in refusal("repeat_writes", shop.client.fork, id, "waits")
    shop.client.cancel(id)
    assert status(shop, id) == "cancelled"
    shop.client.fork(id, "waits", paused=True)


def deliver(shop, name, status, **settings):
    """Create a webhook whose workflow makes one write. Return a function that delivers a request to it."""
    shop.client.register_workflow(shop.order(name, status), workflow_id=name)
    url = shop.node.request("PUT", f"/v1/webhooks/{name}", {"workflow": name, **settings})["url"]

    def send():
        with urlopen(
            Request(shop.node.address + url, b'{"id": 1}', {"Content-Type": "application/json"})
        ) as response:
            return json.load(response)["execution_id"]

    return send


def test_a_delivery_that_has_written_is_resent_only_with_consent(shop):
    assert status(shop, deliver(shop, "hook", 200)()) == "completed"
    [delivery] = shop.client.webhooks.deliveries("hook")
    assert "twice: pay." in refusal("repeat_writes", shop.client.webhooks.resend, "hook", delivery.id)
    for words in (("webhooks", "resend", "hook"), ("schedules", "run", "hook", "--delivery")):
        assert "--yes" in shop.cli(*words, delivery.id, status=2).stderr
    resent = shop.cli("webhooks", "resend", "hook", delivery.id, "--yes").stdout.strip()
    assert (status(shop, resent), len(set(shop.keys("hook")))) == ("completed", 2)


def test_a_second_resend_does_not_repeat_the_write_of_the_first(shop):
    assert status(shop, deliver(shop, "fixed", 400)()) == "failed"
    shop.client.register_workflow(shop.order("fixed", 200), workflow_id="fixed")
    [delivery] = shop.client.webhooks.deliveries("fixed")
    [resent] = {shop.client.webhooks.resend("fixed", delivery.id, key="once").id for _ in range(2)}
    assert status(shop, resent) == "completed"
    assert "resent before" in refusal("repeat_writes", shop.client.webhooks.resend, "fixed", delivery.id)
    assert len(shop.keys("fixed")) == 2


def test_a_duplicate_delivery_does_not_resend_an_in_doubt_write(shop):
    send = deliver(shop, "duplicate", 504, deduplicate_by="body.id", retry_failed=True)
    assert status(shop, send()) == "failed"
    assert (status(shop, send()), len(shop.keys("duplicate"))) == ("failed", 1)
