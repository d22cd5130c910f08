"""Personal business keys are stored as digests, and combined starts keep their data subjects apart."""

import json

import pytest

from tests.process.privacy.test_encryption import found_in_files
from tests.support.nodes.embedded_node import embedded_node
from tests.support.rigs.classified_data import Person, Refused, flow, node_options, step
from tests.waiting import eventually

pytestmark = [pytest.mark.shard("privacy"), pytest.mark.timeout(180)]

PERSONAL = {"subject": "inputs.email", "inputs": {"email": {"class": "personal"}, "note": {"default": ""}}}
WAIT, ECHO = step("go", "wait_signal", name="go"), step("echo", "expression", expression="inputs")


@pytest.fixture(scope="module", params=[(), ("--encrypt-payloads",)], ids=["classified", "encrypted"])
def admin(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("keys")
    with embedded_node(folder / "n", *node_options(folder), *request.param) as running:
        yield Person(running)
        assert found_in_files(running.data_dir, "xyzzy") == []
        assert "xyzzy" not in running.log_text()


def assert_in_use(function, *arguments, **options):
    with pytest.raises(Refused, match="key_in_use") as refused:
        function(*arguments, **options)
    assert "xyzzy" not in str(refused.value)


@pytest.mark.parametrize(("field", "key"), [("email", "xyzzy@example.org"), ("note", "n-1")])
def test_every_way_to_start_gives_the_same_digest(admin, field, key):
    admin.register(field, flow(WAIT, policy={"key": f"inputs.{field}"}, **PERSONAL))
    inputs = {"email": "a@example.org", field: key}
    holder = admin.start(field, inputs)
    assert holder["business_key"].startswith("~")
    for given in key, holder["business_key"]:
        assert_in_use(admin.start, field, {"email": "b@example.org"}, business_key=given)
    for changed in {}, {"inputs": inputs}:
        assert_in_use(admin.post, f"/v1/executions/{holder['id']}/fork", from_step="go", **changed)
    call = step(
        "s", "sub_workflow", workflow_id=field, inputs={name: f"{{{{ inputs.{name} }}}}" for name in inputs}
    )
    assert admin.run(flow(call, **PERSONAL), inputs)["error"]["code"] == "key_in_use"


def test_a_personal_key_finds_its_execution_but_a_part_of_it_does_not(admin):
    admin.register("found", flow(WAIT, policy={"key": "inputs.email"}, **PERSONAL))
    holder = admin.start("found", {"email": "xyzzy@example.net"})
    for lookup in ("xyzzy@example.net", "found%20/%20xyzzy@example.net"):
        [listed] = admin.get(f"/v1/executions?lookup={lookup}")["executions"]
        assert (listed["id"], listed["business_key"]) == (holder["id"], holder["business_key"])
    assert admin.get("/v1/executions?text=xyzzy")["executions"] == []


def test_a_child_fails_if_its_limit_has_no_key_but_not_if_the_key_is_empty(admin):
    limit = {"max": 1, "key": "inputs.note.shop", "scope": "workflow"}
    admin.register("limited", flow(ECHO, policy={"concurrency": limit}, **PERSONAL))

    def run(note):
        inputs = {"email": "{{ inputs.email }}", "note": note}
        call = step("s", "sub_workflow", workflow_id="limited", inputs=inputs)
        return admin.run(flow(call, **PERSONAL), {"email": "e@example.org"})

    assert run({"shop": ""})["status"] == "completed"
    assert run({})["error"]["code"] == "inputs_invalid"


def test_a_key_stays_in_use_when_its_workflow_gains_or_loses_its_classification(admin):
    plain = flow(WAIT, policy={"key": "inputs.email"})
    for id, versions in {"gains": (plain, plain | PERSONAL), "loses": (plain | PERSONAL, plain)}.items():
        admin.register(id, versions[0])
        admin.start(id, {"email": "c@example.org"})
        admin.register(id, versions[1])
        assert_in_use(admin.start, id, {"email": "c@example.org"})


def test_a_debounced_execution_reads_its_last_inputs_and_an_earlier_signal(admin):
    policy = {"key": "inputs.email", "debounce": {"wait": "3s", "max_wait": "1m"}}
    admin.register("debounced", flow(WAIT, ECHO, policy=policy, **PERSONAL))
    for number in range(4):
        inputs = {"email": "xyzzy-d@example.org", "note": str(number) * 300_000}
        started = admin.start("debounced", inputs)
        admin.post(f"/v1/executions/{started['id']}/signals/go", payload=number)
    results = admin.ended(started)["node_results"]
    assert (results["echo"], results["go"]["payload"]) == (inputs, 0)
    erased = admin.post("/v1/data/erasures", subject=inputs["email"], dry_run=True)
    assert erased["shared"] == []


def test_a_batch_is_found_and_erased_by_each_of_its_data_subjects(admin):
    admin.register("batched", flow(ECHO, policy={"batch": {"size": 3, "wait": "1h"}}, **PERSONAL))
    batch = [{"email": f"xyzzy-{name}@example.org", "note": name * 100_000} for name in "efg"]
    *_, started = (admin.start("batched", inputs) for inputs in batch)
    assert admin.ended(started)["final_output"]["batch"] == batch
    for inputs in batch:
        assert started["id"] in json.dumps(admin.post("/v1/data/find", subject=inputs["email"]))
    erasure = admin.post("/v1/data/erasures", subject=batch[1]["email"], why="request", now=True, shared=True)
    eventually(lambda: admin.get(f"/v1/data/erasures/{erasure['id']}")["status"] == "done", timeout_s=20)
    left = json.dumps([admin.inputs(started), admin.ended(started)])
    assert ("xyzzy-f" in left, "xyzzy-g" in left) == (False, True)
