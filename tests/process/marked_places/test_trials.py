"""A trial is marked as its drawing is, and as the executions that it takes values from."""

from __future__ import annotations

import pytest

from node.coordinator.engine import FULL_TEST_RUN, TEST_RUN_TAG
from node.features.editor.test_runs.sample_runs.cluster_run import SAMPLE_TAG
from node.language.mocks.provided_results import PREFIX
from node.language.mocks.sample_steps import SAMPLE
from tests.marked import Refused, flow, step
from tests.process.marked_places.asking import MARKS, answer_to, erase, files_with, reads_in
from tests.transcripts import transcribed

STEPS = step("a", "expression", expression="inputs.email"), step("b", "expression", expression='input + "!"')
MARKED, PLAIN = flow(*STEPS, edges="a>b", **MARKS), flow(*STEPS, edges="a>b")
EACH = step("each", "for_each", {"subject": "item"}, items="{{ inputs.all }}")
LOOP = flow(EACH, STEPS[1], edges="each.item>b", inputs={"all": {"class": "personal"}})


def tried(person, workflow, **more):
    return person.post("/v1/trials", workflow=workflow, step="b", wait_s=60, **more)


def results(person, trial):
    return person.get(f"/v1/trials/{trial['id']}")["results"]


def test_trials_are_masked_and_erased_with_the_person(cluster, admin, support):
    ann = "plugh-trials@example.org"
    run, batch = (
        admin.run(MARKED, {"email": ann})["id"],
        admin.run(LOOP, {"all": ["bob@example.org", ann]})["id"],
    )
    trials = [
        tried(support, MARKED, inputs={"email": ann}, idempotency_key="k"),
        tried(admin.but(X_Thaiyyal_Masks="all"), PLAIN, execution=run),
        tried(admin, PLAIN, execution=run, to_end=True),
        tried(admin, LOOP, inputs={"all": [ann]}),
        tried(admin, LOOP, execution=batch, item=1),
    ]
    of_another_item = tried(admin, LOOP, execution=[trials[-1]["id"], batch], item=0)
    for each in trials:
        assert (results(admin, each)["b"], results(support, each)["b"]) == (f"{ann}!", "[personal]")
    assert files_with(cluster, "plugh-trials") == []
    erase(admin, ann)
    for each in [*trials, of_another_item]:
        assert ann not in str([results(admin, each), admin.inputs(each)])


def test_no_trial_runs_on_masks(support):
    run = support.run(MARKED, {"email": "eve@example.org"})["id"]
    with pytest.raises(Refused, check=transcribed(403, "[personal]")):
        tried(support, MARKED, execution=run)
    with pytest.raises(Refused, match="class_unknown"):
        tried(support, PLAIN | {"inputs": {"email": {"class": "persnal"}}}, inputs={"email": "e"})


def test_a_sample_is_test_data_whatever_its_workflow_marks(admin, support):
    nobody = "sample@example.org"
    verdict = support.post("/v1/trials:sample", workflow=MARKED, sample={"inputs": {"email": nobody}})
    assert verdict["final_output"] == f"{nobody}!"
    assert support.get(f"/v1/trials/{verdict['id']}/verdict") == verdict
    assert admin.post("/v1/data/find", subject=nobody)["items"] == []


def test_a_run_that_passes_for_a_trial_on_a_sample_has_no_verdict_for_who_sees_masks(admin, support):
    ann = "plugh-verdict@example.org"
    inputs = {"email": ann, PREFIX + SAMPLE: {"results": {}, "expect": [], "expect_error": None}}
    workflow = MARKED | {"inputs": MARKS["inputs"] | {PREFIX + SAMPLE: {}}}
    tags = {TEST_RUN_TAG: FULL_TEST_RUN, SAMPLE_TAG: "-"}
    id = support.post("/v1/executions", workflow=workflow, inputs=inputs, tags=tags, wait_s=60)["id"]
    masked, opened = (answer_to(each, f"GET /v1/trials/{id}/verdict") for each in (support, admin))
    assert (masked.status, ann in masked.text) == (403, False)
    assert ann in opened.text
    assert opened.request in reads_in(admin)
