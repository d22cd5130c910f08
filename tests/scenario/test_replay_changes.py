"""A replay reports each change to a workflow at the first step that it affects, and ignores cosmetic changes."""

import copy
import json
import random
from functools import cache

import pytest

from node.features.debugging.bundles.format.reader import BundleRecordingReader
from node.features.debugging.replay.change import ReplayChange
from node.features.debugging.replay.replay import replay
from node.language.analysis.renamer import with_steps_renamed
from node.language.steps.base import HttpResponse
from tests.support.rigs.bundles_rig import Run, payload_of, step_types_of

SHOP = "https://shop.example"
STEPS = {
    "total": ("expression", {"expression": "sum(map(inputs.lines, line => line.price))"}),
    "discount": ("expression", {"expression": "node.total > 100 ? node.total * 0.8 : node.total"}),
    "tax": ("with_tax", {"rate": 0.25}),
    "risk": ("http", {"url": f"{SHOP}/risk", "query": {"customer": "{{ inputs.customer }}"}}),
    "again": ("retry", {"max_attempts": 3, "initial_delay": "1m"}),
    "is_safe": ("condition", {"condition": "node.again.value.score < 50"}),
    "refuse": ("fail", {"message": "too risky"}),
    "charge": (
        "http",
        {
            "url": f"{SHOP}/charges",
            "method": "POST",
            "headers": {"authorization": "Bearer {{ secrets.shop }}"},
            "body": {"amount": "{{ node.tax }}", "currency": "EUR", "at": "{{ now() }}"},
        },
    ),
    "paid": ("wait_signal", {"name": "paid", "timeout": "1h"}),
    "cool_off": ("delay", {"duration": "30m"}),
    "each": ("for_each", {"items": "{{ inputs.lines }}"}),
    "reserve": ("http", {"url": f"{SHOP}/stock/{{{{ item.sku }}}}", "method": "PUT"}),
    "coupon": ("http", {"url": f"{SHOP}/coupon"}),
    "or_none": ("try_catch", {"fallback_value": "none"}),
    "ship": ("sub_workflow", {"workflow_id": "ship", "inputs": {"to": "{{ inputs.customer }}"}}),
    "mail": ("send_mail", {"to": "{{ inputs.customer }}", "subject": "Parcel {{ node.ship.value.parcel }}"}),
    "receipt": ("set", {"values": {"charge": "{{ node.charge.id }}", "coupon": "{{ node.or_none.value }}"}}),
}
EDGES = """total>discount discount>tax tax>risk risk>again again>is_safe is_safe:false>refuse is_safe:true>charge
    charge>paid paid:received>cool_off cool_off>each each:item>reserve each:done>coupon coupon>or_none or_none>ship
    ship>mail mail>receipt"""
INPUTS = {"customer": "ann", "lines": [{"sku": "rice", "price": 5}, {"sku": "tea", "price": 7}]}


def edge(text):
    source, target = text.split(">")
    source, _, handle = source.partition(":")
    return {"source": source, "target": target, **({"sourceHandle": handle} if handle else {})}


def workflow(steps, edges):
    nodes = [{"id": id, "type": kind, "data": copy.deepcopy(data)} for id, (kind, data) in steps.items()]
    return {"language": 2, "nodes": nodes, "edges": [edge(each) for each in edges.split()]}


def ship(size="small"):
    book = {"url": f"{SHOP}/parcels", "method": "POST", "body": {"to": "{{ inputs.to }}", "size": size}}
    return workflow({"book": ("http", book)}, "")


def order(*, edges=EDGES, without=(), adding=None, **data):
    """Return the order workflow. `data` maps step ids to fields that override the step's own."""
    steps = {id: (kind, own | data.get(id, {})) for id, (kind, own) in STEPS.items() if id not in without}
    return workflow(steps | (adding or {}), edges)


def with_tax(amount, *, rate):
    return amount * (1 + rate)


def with_rounded_tax(amount, *, rate):
    return round(amount * (1 + rate), -1)


def types(tax=with_tax, mails=None):
    def send_mail(*, to, subject, urgent=False):
        mails.append(subject)  # `mails` is None in a replay, so a call would fail

    return step_types_of(with_tax=("pure", tax), send_mail=("write", send_mail))


TYPES = types()


@cache
def recorded():
    answers = {
        "risk": [HttpResponse(503, {}, b""), HttpResponse(503, {}, b""), {"score": 30}],
        "charges": [{"id": "ch_1"}],
        "stock": [{"left": 3}, {"left": 4}],
        "coupon": [HttpResponse(404, {}, b"")],
        "parcels": [{"parcel": "p7"}],
    }
    mails = []
    run = Run(
        order(),
        INPUTS,
        http=lambda request: answers[request.url.split("?")[0].split("/")[3]].pop(0),
        step_types=types(mails=mails),
        children={"ship": ship()},
        script=[(1200, lambda run: run.signal("paid", {"by": "card"}))],
    )
    bundle = run.bundle()
    assert (mails, any(answers.values())) == (["Parcel p7"], False)
    return bundle


def verdict_of(changed=None, *, child=None, step_types=TYPES):
    bundle = recorded()
    change = ReplayChange(
        workflow=changed and payload_of(changed), children={"ship": payload_of(child)} if child else {}
    )
    return replay(BundleRecordingReader(bundle), bundle.id, change, step_types=step_types).verdict


def body(**fields):
    return {"body": STEPS["charge"][1]["body"] | fields}


AUDIT = {"audit": ("http", {"url": f"{SHOP}/audit", "method": "POST"})}
PLANTED = {
    "an expression": (
        order(discount={"expression": "node.total > 10 ? node.total * 0.75 : node.total"}),
        ("other_result", "discount", ("", 12, 9)),
    ),
    "a condition": (
        order(is_safe={"condition": "node.again.value.score < 20"}),
        ("other_result", "is_safe", None),
    ),
    "the last value": (
        order(receipt={"values": STEPS["receipt"][1]["values"] | {"charge": "{{ upper(node.charge.id) }}"}}),
        ("other_result", "receipt", ("charge", "ch_1", "CH_1")),
    ),
    "a guard that gives up earlier": (order(again={"max_attempts": 2}), ("asks_no_more", "risk", None)),
    "a guard's fallback": (
        order(or_none={"fallback_value": "later"}),
        ("other_result", "or_none", ("value", "none", "later")),
    ),
    "a request's body": (
        order(charge=body(amount="{{ node.discount }}")),
        ("asks_otherwise", "charge", ("body.amount", 15, 12)),
    ),
    "a request's method": (
        order(charge={"method": "PUT"}),
        ("asks_otherwise", "charge", ("method", "POST", "PUT")),
    ),
    "a request's secret": (
        order(charge={"headers": {"authorization": "Bearer {{ secrets.bank }}"}}),
        (
            "asks_otherwise",
            "charge",
            ("headers.authorization", "Bearer [secret shop]", "Bearer [secret bank]"),
        ),
    ),
    "a query": (
        order(risk={"query": {"customer": "{{ upper(inputs.customer) }}"}}),
        ("asks_otherwise", "risk", ("query.customer", "ann", "ANN")),
    ),
    "the statuses that are taken": (
        order(coupon={"expected_statuses": ["2xx", 404]}),
        ("asks_otherwise", "coupon", ("expected_statuses[1]", None, "404")),
    ),
    "a template that fails": (
        order(charge=body(amount="{{ node.tax.net }}")),
        ("other_result", "charge", None),
    ),
    "an address in one round": (
        order(reserve={"url": f'{SHOP}/stock/{{{{ item.sku == "tea" ? "chai" : item.sku }}}}'}),
        ("asks_otherwise", "reserve", ("url", f"{SHOP}/stock/tea", f"{SHOP}/stock/chai")),
    ),
    "one more round": (
        order(each={"items": '{{ inputs.lines + [{"sku": "gift"}] }}'}),
        ("other_result", "each", ("items[2]", None, {"sku": "gift"})),
    ),
    "a new step that writes": (
        order(adding=AUDIT, edges=f"{EDGES} charge>audit"),
        ("asks_anew", "audit", None),
    ),
    "a removed write": (
        order(without=["mail"], edges=EDGES.replace("ship>mail mail>", "ship>")),
        ("asks_no_more", "mail", None),
    ),
    "a removed wait for a signal": (
        order(without=["paid"], edges=EDGES.replace("charge>paid paid:received>", "charge>")),
        ("asks_no_more", "paid", None),
    ),
    "a removed delay": (
        order(without=["cool_off"], edges=EDGES.replace(">cool_off cool_off>", ">")),
        ("asks_no_more", "cool_off", None),
    ),
    "a longer delay": (
        order(cool_off={"duration": "1h"}),
        ("asks_otherwise", "cool_off", ("duration_s", 1800, 3600)),
    ),
    "another signal": (
        order(paid={"name": "settled"}),
        ("asks_otherwise", "paid", ("name", "paid", "settled")),
    ),
    "a wait that ends before its signal": (
        order(paid={"timeout": "1m"}),
        ("asks_otherwise", "paid", ("timeout_s", 3600, 60)),
    ),
    "a child's inputs": (
        order(ship={"inputs": {"to": "bob"}}),
        ("asks_otherwise", "ship", ("inputs.to", "ann", "bob")),
    ),
    "an argument of a function that computes": (
        order(tax={"rate": 0.5}),
        ("other_result", "tax", ("", 15, 18)),
    ),
    "an argument of a function that writes": (
        order(mail={"urgent": True}),
        ("asks_otherwise", "mail", ("args.urgent", False, True)),
    ),
}


def assert_begins(verdict, kind, step, field):
    assert verdict.outcome not in ("same", "not_replayed", "not_recorded"), verdict
    first = verdict.differences[0]
    assert (first.kind, first.step) == (kind, step), verdict
    assert field is None or field in [(each.place, each.was, each.would_be) for each in first.fields], first


@pytest.mark.parametrize("name", PLANTED)
def test_a_change_is_reported_at_the_first_affected_step(name):
    changed, expected = PLANTED[name]
    assert_begins(verdict_of(changed), *expected)


@pytest.mark.parametrize("name", PLANTED)
def test_a_change_is_still_located_when_all_steps_are_also_renamed(name):
    changed, (kind, step, field) = PLANTED[name]
    ids = [node["id"] for node in changed["nodes"]]
    verdict = verdict_of(with_steps_renamed(changed, {id: f"{id}-2" for id in ids}).workflow)
    assert_begins(verdict, kind, f"{step}-2" if step in ids else step, field)


def test_a_changed_python_function_is_reported_at_its_step():
    assert_begins(verdict_of(step_types=types(with_rounded_tax)), "not_repeatable", "tax", ("", 15, 20))


def test_a_change_in_a_child_is_reported_at_the_childs_step():
    assert_begins(verdict_of(child=ship("big")), "asks_otherwise", "book", ("body.size", "small", "big"))


def shuffled_ids():
    ids = list(STEPS)
    return with_steps_renamed(
        order(), dict(zip(ids, random.Random(1).sample(ids, len(ids)), strict=True))
    ).workflow


def moved():
    changed = order()
    for at, node in enumerate(changed["nodes"]):
        node["position"] = {"x": 40 * at, "y": 7}
        node["data"]["label"] = f"Step {at}"
    return changed | {"nodes": changed["nodes"][::-1], "edges": changed["edges"][::-1]}


def with_policy():
    changed = order(charge={"timeout": "5s"})
    changed["nodes"][0]["policy"] = {"timeout_s": 60}  # which gives it a task of its own
    return changed


HARMLESS = {
    "nothing": order(),
    "one step is renamed": with_steps_renamed(order(), {"charge": "take-money"}).workflow,
    "all are renamed": with_steps_renamed(order(), {id: f"my {id}" for id in STEPS}).workflow,
    "two are swapped": with_steps_renamed(order(), {"risk": "coupon", "coupon": "risk"}).workflow,
    "all ids are shuffled": shuffled_ids(),
    "steps are moved and labelled": moved(),
    "the file is reformatted": json.dumps(order(), indent=4, sort_keys=True).encode(),
    "expressions are reformatted": order(
        discount={"expression": "(node['total']>100)\n  ? 0.8*node.total\n  : node.total"},
        is_safe={"condition": "node.again.value.score<50"},
        charge=body(amount="{{node.tax}}"),
    ),
    "requests are written otherwise": order(
        risk={"url": f"{SHOP}/risk?customer={{{{ inputs.customer }}}}", "query": {}, "method": "GET"},
        mail={"urgent": False},
    ),
    "timeouts are added": with_policy(),
    "a guard would try more often": order(again={"max_attempts": 5}),
    "a threshold moves, and this order is on the same side": order(
        discount={"expression": "node.total > 50 ? node.total * 0.8 : node.total"}
    ),
    "a branch that was not taken is changed": order(refuse={"message": "no"}),
}


@pytest.mark.parametrize("name", HARMLESS)
def test_a_change_without_effect_on_the_execution_is_not_reported(name):
    verdict = verdict_of(HARMLESS[name])
    assert (verdict.outcome, verdict.differences) == ("same", ())
