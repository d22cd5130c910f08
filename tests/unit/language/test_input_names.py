"""An undeclared input that resembles an omitted one refuses a start, and leaves stored executions alone."""

from __future__ import annotations

import json

import pytest

from node.coordinator.compiler import language_compiler
from node.coordinator.payload_validation import check_payload
from node.errors import RequestInvalid
from node.language import codec
from node.language.input_names import misspelled_inputs
from node.language.spelling import INFLECTION, likely_spelling
from node.values.input_binding import bind_opaque_inputs
from node.values.references import PayloadReference, object_of
from tests.support.rigs.saga_rig import SagaDriver, step, workflow

TYPOS = """
dry_run:dryrun dry_run:dryRun dry_run:dry-run dry_run:DRY_RUN dry_run:dry_rnu dry_run:dry_rn dry_run:dry_rum id:ID
total:totl total:totel total:ttoal total:totall amount:mount address:adress tags:tag user_id:user_ids from:form
customerId:custmerId created_at:create_at größe:Größe
"""
OTHER_NAMES = """
user_ip:user_id address1:address2 address:address2 start_date:end_date min:max x:y id:uid age:page weight:height
state:stage content:context event_date:event_data pos_x:pos_z point:point_x last_name:list_name created_at:created_by
sender:gender requests:request to:top id:_id type:@type lat:alt id:iid
"""
DELETE = workflow([step("act", "expression", expression="inputs.dry_run ?? false")]) | {
    "inputs": {"dry_run": {"type": "boolean"}}
}


@pytest.mark.parametrize("pair", TYPOS.split())
def test_a_typo_is_found(pair):
    declared, given = pair.split(":")
    [problem] = misspelled_inputs([declared, "other"], [given, "extra"])
    assert (problem.path, repr(given) in problem.message) == (f"inputs.{declared}", True)


@pytest.mark.parametrize("pair", OTHER_NAMES.split())
def test_a_different_name_is_no_typo(pair):
    declared, given = pair.split(":")
    assert misspelled_inputs([declared], [given]) == []


@pytest.mark.parametrize("pair", ["user:users", "labels:label", "force:forced", "updated:updates"])
def test_an_inflection_is_a_typo_only_for_a_caller(pair):
    declared, given = pair.split(":")
    assert misspelled_inputs([declared], [given])
    assert misspelled_inputs([declared], [given], ending=INFLECTION) == []
    assert likely_spelling(given, [declared], 4) is None


@pytest.mark.parametrize(("name", "is_refused"), [("users", False), ("usre", True)])
def test_an_expression_may_read_the_plural_of_a_declared_input(name, is_refused):
    definition = workflow([step("read", "expression", expression=f"inputs.{name} ?? []")])
    assert bool(check_payload(json.dumps(definition | {"inputs": {"user": {}}})).problems) == is_refused


@pytest.mark.parametrize(("name", "meant"), [("wor", "word"), ("itemss", "items"), ("userId", "user_id")])
def test_a_field_is_misspelled_by_the_same_rule(name, meant):
    assert likely_spelling(name, ["other", meant], 4) == meant


def test_only_an_undeclared_name_beside_an_omitted_one_counts():
    assert misspelled_inputs(["dry_run"], ["dry_run", "dryrun"]) == []
    assert misspelled_inputs(["tag", "tags"], ["tags"]) == []


def test_a_start_is_refused_even_if_the_value_is_unreadable_and_stored_inputs_are_not():
    bind = language_compiler()(json.dumps(DELETE).encode()).bind
    large = object_of([(codec.encode("dryrun"), PayloadReference(b"a" * 32, 70_000, 0xDB).encoded())])
    for given in (codec.encode({"dryrun": True}), large):
        with pytest.raises(RequestInvalid) as refusal:
            bind_opaque_inputs(bind, given)
        assert [each.path for each in refusal.value.problems] == ["inputs.dry_run"]
        assert bind_opaque_inputs(bind, given, is_stored=True) == given


@pytest.mark.parametrize(("name", "statuses"), [("dryRun", ["failed"]), ("dry_run", ["completed"] * 2)])
def test_a_sub_workflow_with_a_typo_is_not_started(name, statuses):
    driver = SagaDriver()
    driver.register("delete", DELETE)
    driver.start(workflow([step("call", "sub_workflow", workflow_id="delete", inputs={name: True})]))
    driver.run()
    assert [driver.view(id).status for id in driver.executions] == statuses


def test_a_restart_refuses_a_new_typo_but_carries_on_a_stored_one():
    for data, status in (({"inputs": {"dry-run": True}}, "failed"), ({}, "completed")):
        driver = SagaDriver()
        driver.start(DELETE | {"nodes": [step("again", "restart", **data)]}, {"dryrun": True})
        driver.report(driver.dispatch("again"))
        assert driver.view().status == status
