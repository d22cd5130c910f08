"""A replay reports changes that alter no recorded value, or that depend on a value that was not recorded."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.state.executions.execution import decode_execution, encode_execution
from node.language.steps.base import HttpFailed
from tests.features.executions.forks.world import calc, flow, post, step, with_step
from tests.scenario.test_replay_divergence import differences_of, fields, replay_bundle, with_policy, work
from tests.support.rigs.bundles_rig import ID, bundle_of, encoded, step_types_of


def slow(key, result):
    return c.Completed(*key, replace(result, timings=dict.fromkeys(result.timings, (0, 3_000_000))))


def test_removing_or_adding_the_approval_before_a_write_is_reported():
    steps = [calc("a", "1"), step("ok", "approval"), post("pay", "1"), calc("end", "1")]
    guarded, beside = flow(steps, "a>ok.approved>pay>end"), flow(steps, "a>ok.approved>end", "a>pay>end")
    script = [(3600, lambda run: run.signal("approval:ok", {"approved": True}))]
    for old, new, text in (guarded, beside, "would not wait for ok"), (beside, guarded, "would wait for ok"):
        [found] = replay_bundle(bundle_of(old, script=script), new).verdict.differences
        assert (found.kind, found.step, found.text) == ("asks_otherwise", "pay", text)


def test_the_order_of_writes_counts_and_that_of_reads_does_not():
    for method, expected in ("POST", [("asks_otherwise", "q")]), ("GET", []):
        steps = [
            *[step(id, "http", url=f"https://shop.test/{id}", method=method) for id in "pq"],
            calc("e", "1"),
        ]
        assert (
            differences_of(replay_bundle(bundle_of(flow(steps, "p>q>e")), flow(steps, "q>p>e"))) == expected
        )


def test_a_changed_request_that_reads_masked_values_is_not_reported_as_the_same():
    workflow = flow([post("p", "{{ inputs.payer }}")])
    bundle = bundle_of(workflow, {"payer": "DE89", "payee": "FR14"})
    context = encoded({"payer": "[payment]", "payee": "[payment]"})
    record = encode_execution(replace(decode_execution(bundle.sources[ID].record), context=context))
    masked = replace(bundle, sources={ID: replace(bundle.sources[ID], record=record)}, masked=("[payment]",))
    assert differences_of(replay_bundle(masked)) == []
    assert differences_of(replay_bundle(masked, flow([post("p", "{{ inputs.payee }}")]))) == [
        ("stand_ins_decide", "p")
    ]


def test_a_changed_request_that_needs_a_secret_is_not_reported_as_the_same():
    def paying(amount):
        return flow([step("p", "http", url="{{ slice(secrets.to, 1) }}", method="POST", body=amount)])

    bundle = bundle_of(paying(1), secrets={"to": "=https://shop.test/pay"})
    assert decode_execution(bundle.sources[ID].record).status == "completed"
    assert (differences_of(replay_bundle(bundle)), differences_of(replay_bundle(bundle, paying(2)))) == (
        [],
        [("stand_ins_decide", "p")],
    )


def test_a_function_that_took_longer_than_its_new_timeout_fails():
    workflow, types = flow([calc("a", "1"), step("f", "work")]), work(lambda value: value)
    bundle = bundle_of(workflow, step_types=types, reports=slow)
    assert (
        differences_of(replay_bundle(bundle, with_policy(workflow, "f", {"timeout_s": 9}), step_types=types))
        == []
    )
    replayed = replay_bundle(bundle, with_policy(workflow, "f", {"timeout_s": 1}), step_types=types)
    assert (differences_of(replayed)[0], fields(replayed)) == (
        ("other_result", "f"),
        [("policy.timeout_s", None, 1)],
    )


def test_a_changed_request_timeout_matters_only_if_it_would_change_the_outcome():
    def within(timeout):
        return flow([post("p", "1", timeout=timeout)])

    def hangs(request):
        raise HttpFailed("context deadline exceeded (Client.Timeout exceeded while awaiting headers)")

    bundle = bundle_of(within("10s"), reports=slow)
    assert differences_of(replay_bundle(bundle, within("5s"))) == []
    assert fields(replay_bundle(bundle, within("1s"))) == [("timeout", 10, 1)]
    bundle = bundle_of(within("10s"), http=hangs)
    assert differences_of(replay_bundle(bundle, within("5s"))) == []
    assert differences_of(replay_bundle(bundle, within("1m"))) == [("asks_otherwise", "p")]


@pytest.mark.parametrize("inputs", [{}, {"rate": {"type": "number"}}, {"rate": {"required": True}}])
def test_a_removed_default_is_reported(inputs):
    workflow = flow([calc("a", "inputs.rate")], inputs={"rate": {"type": "number", "default": 1}})
    assert differences_of(replay_bundle(bundle_of(workflow, {}), workflow | {"inputs": inputs}))[0] == (
        "other_result",
        "a",
    )
    assert (
        differences_of(replay_bundle(bundle_of(workflow, {"rate": 7}), workflow | {"inputs": inputs})) == []
    )


def test_a_changed_function_that_gets_the_time_is_reported_by_its_other_fields():
    def billing(total):
        return work(lambda value, *, at: {"at": at, "total": total})

    workflow = flow([calc("a", "1"), step("f", "work", at="{{ now() }}")])
    bundle = bundle_of(workflow, step_types=billing(12), takes_s=lambda step, path: 1.7)
    assert differences_of(replay_bundle(bundle, step_types=billing(12))) == []
    replayed = replay_bundle(bundle, step_types=billing(9))
    assert (differences_of(replayed), fields(replayed)) == ([("not_repeatable", "f")], [("total", 12, 9)])


def test_values_that_only_resemble_a_built_in_steps_result_are_compared_in_full():
    types = step_types_of(keep=("write", lambda *, operation, key, value, ttl: None))
    workflow = flow([step("k", "keep", operation="set", key="a", value=1, ttl=60)])
    changed = with_step(workflow, step("k", "keep", operation="set", key="a", value=1, ttl=5))
    assert fields(replay_bundle(bundle_of(workflow, step_types=types), changed)) == [("args.ttl", 60, 5)]
    old, new = (flow([step("s", "set", values={"passed": 2, "failed": 0, "condition": c})]) for c in "AB")
    assert fields(replay_bundle(bundle_of(old), new)) == [("condition", "A", "B")]


def test_a_delay_computed_from_the_clock_keeps_its_recorded_end_time():
    workflow = flow([step("d", "delay", until="{{ now() }}"), post("p")])
    assert differences_of(replay_bundle(bundle_of(workflow, takes_s=lambda step, path: 2))) == []


def test_a_label_among_the_arguments_of_a_task_is_an_argument():
    old, new = (flow([step("t", "task", step="tag", args={"label": label})]) for label in "AB")
    bundle = bundle_of(old, step_types=step_types_of(tag=("write", lambda **fields: None)))
    assert fields(replay_bundle(bundle, new)) == [("args.label", "A", "B")]
