"""Tests that a test run inherits the classification of its workflow and of the executions whose values it uses."""

from __future__ import annotations

import pytest

from node.coordinator.engine import FULL_TEST_RUN, TEST_RUN_TAG
from node.features.editor.test_runs.sample_runs.cluster_run import SAMPLE_TAG
from node.language.mocks.provided_results import PREFIX
from node.language.mocks.sample_steps import SAMPLE
from tests.process.privacy.classified_data.helpers import (
    CLASSIFICATION,
    audited_reads,
    erase,
    files_with,
    send_request,
)
from tests.support.rigs.classified_data import Refused, flow, step
from tests.transcripts import transcribed

STEPS = step("a", "expression", expression="inputs.email"), step("b", "expression", expression='input + "!"')
CLASSIFIED, PLAIN = flow(*STEPS, edges="a>b", **CLASSIFICATION), flow(*STEPS, edges="a>b")
EACH = step("each", "for_each", {"subject": "item"}, items="{{ inputs.all }}")
LOOP = flow(EACH, STEPS[1], edges="each.item>b", inputs={"all": {"class": "personal"}})


def run_step(person, workflow, **more):
    return person.post("/v1/trials", workflow=workflow, step="b", wait_s=60, **more)


def results(person, trial):
    return person.get(f"/v1/trials/{trial['id']}")["results"]


def test_a_test_run_is_masked_and_erased_with_the_data_subject(cluster, admin, support):
    ann = "plugh-trials@example.org"
    run, batch = (
        admin.run(CLASSIFIED, {"email": ann})["id"],
        admin.run(LOOP, {"all": ["bob@example.org", ann]})["id"],
    )
    runs = [
        run_step(support, CLASSIFIED, inputs={"email": ann}, idempotency_key="k"),
        run_step(admin.but(X_Thaiyyal_Masks="all"), PLAIN, execution=run),
        run_step(admin, PLAIN, execution=run, to_end=True),
        run_step(admin, LOOP, inputs={"all": [ann]}),
        run_step(admin, LOOP, execution=batch, item=1),
    ]
    of_another_item = run_step(admin, LOOP, execution=[runs[-1]["id"], batch], item=0)
    for each in runs:
        assert (results(admin, each)["b"], results(support, each)["b"]) == (f"{ann}!", "[personal]")
    assert files_with(cluster, "plugh-trials") == []
    erase(admin, ann)
    for each in [*runs, of_another_item]:
        assert ann not in str([results(admin, each), admin.inputs(each)])


def test_a_test_run_rejects_masked_values(support):
    run = support.run(CLASSIFIED, {"email": "eve@example.org"})["id"]
    with pytest.raises(Refused, check=transcribed(403, "[personal]")):
        run_step(support, CLASSIFIED, execution=run)
    with pytest.raises(Refused, match="class_unknown"):
        run_step(support, PLAIN | {"inputs": {"email": {"class": "persnal"}}}, inputs={"email": "e"})


def test_sample_data_is_never_classified(admin, support):
    nobody = "sample@example.org"
    verdict = support.post("/v1/trials:sample", workflow=CLASSIFIED, sample={"inputs": {"email": nobody}})
    assert verdict["final_output"] == f"{nobody}!"
    assert support.get(f"/v1/trials/{verdict['id']}/verdict") == verdict
    assert admin.post("/v1/data/find", subject=nobody)["items"] == []


def test_an_execution_disguised_as_a_sample_run_hides_its_verdict_from_unauthorized_users(admin, support):
    ann = "plugh-verdict@example.org"
    inputs = {"email": ann, PREFIX + SAMPLE: {"results": {}, "expect": [], "expect_error": None}}
    workflow = CLASSIFIED | {"inputs": CLASSIFICATION["inputs"] | {PREFIX + SAMPLE: {}}}
    tags = {TEST_RUN_TAG: FULL_TEST_RUN, SAMPLE_TAG: "-"}
    id = support.post("/v1/executions", workflow=workflow, inputs=inputs, tags=tags, wait_s=60)["id"]
    masked, opened = (send_request(each, f"GET /v1/trials/{id}/verdict") for each in (support, admin))
    assert (masked.status, ann in masked.text) == (403, False)
    assert ann in opened.text
    assert opened.request in audited_reads(admin)
