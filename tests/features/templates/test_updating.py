"""The merge of a workflow with a newer template."""

from __future__ import annotations

import json
from typing import Any

import pytest

from node.features.templates.format.merge import TemplateUpdate, TemplateUpdateError, merge_template_update
from node.features.templates.format.origin import OriginInvalid, instantiate_template, read_template_origin
from node.features.templates.format.parameters import AnswersInvalid
from node.features.templates.instantiation.verdicts import MergeVerdict, check_merged_workflow
from node.language.versions.layout import as_json
from tests.features.templates.example_templates import (
    Folder,
    chain,
    greeting,
    set_step,
    step_of,
    template_of,
    values_of,
)
from tests.transcripts import transcribed


def made(folder: Folder | None = None, **answers: Any) -> dict[str, Any]:
    return instantiate_template("team", template_of(folder or greeting()), answers, "hi").workflow


def update(mine: Any, now: Folder, choices: Any = None, **answers: Any) -> tuple[TemplateUpdate, Any]:
    origin = read_template_origin(json.dumps(mine).encode())
    assert origin is not None
    found = merge_template_update(json.dumps(mine), "hi", origin, template_of(now), answers, choices or {})
    return found, json.loads(as_json(found.workflow))


def edges(workflow: Any) -> set[str]:
    return {f"{each['source']}>{each['target']}" for each in workflow["edges"]}


def test_independent_changes_are_merged_and_parameter_values_stay() -> None:
    mine, now = made(word="Hi"), greeting()
    values_of(mine, "words")["unit"] = "t"
    values_of(now["workflow.json"], "words").update(word="Good day", mark="?")
    found, workflow = update(mine, now)
    assert values_of(workflow, "words") == {"word": "Hi", "mark": "?", "unit": "t"}
    assert [each.field for each in found.template_changes] == ["data.values.mark"]
    assert [each.field for each in found.user_changes] == ["data.values.unit"]
    assert not found.conflicts
    assert not update(workflow, now)[0].template_changes


@pytest.mark.parametrize(("side", "mark"), [(None, "."), ("mine", "."), ("template", "?")])
def test_the_user_resolves_a_field_that_both_sides_changed(side: str | None, mark: str) -> None:
    mine, now = made(), greeting()
    values_of(mine, "words").update(mark=".", unit="t")
    values_of(now["workflow.json"], "words")["mark"] = "?"
    found, workflow = update(mine, now, {"words.data.values.mark": side} if side else {})
    assert [(each.mine, each.template, each.chosen) for each in found.conflicts] == [(".", "?", side)]
    assert values_of(workflow, "words") == {"word": "Hello", "mark": mark, "unit": "t"}


def three(**middle: Any) -> Folder:
    steps = [set_step("a"), *([set_step("b", **middle)] if middle else []), set_step("c")]
    return {"workflow.json": chain(*steps), "template.json": {"title": "Three"}}


@pytest.mark.parametrize("side", ["mine", "template"])
@pytest.mark.parametrize("remover", ["mine", "template"])
def test_a_step_in_a_remove_and_edit_conflict_is_resolved_with_its_edges(remover: str, side: str) -> None:
    own, now = (three(), three(x=2)) if remover == "mine" else (three(x=2), three())
    found, workflow = update(made(three(x=1)) | own["workflow.json"], now, {"*": side})
    assert [each.key for each in found.conflicts] == ["b"]
    if side == remover:
        assert (len(workflow["nodes"]), edges(workflow)) == (2, {"a>c"})
    else:
        assert (values_of(workflow, "b"), edges(workflow)) == ({"x": 2}, {"a>b", "b>c"})


def test_a_choice_for_no_conflict_is_refused() -> None:
    with pytest.raises(TemplateUpdateError, check=transcribed()):
        update(made(), greeting(), {"words": "mine"})


def test_new_parameters_are_reported_and_the_value_of_a_removed_one_stays() -> None:
    now = greeting()
    parameters = now["template.json"]["parameters"]
    del parameters["word"]
    parameters["unit"] = {"at": "words.values.unit", "required": True}
    found, workflow = update(made(word="Hi"), now)
    assert ([each.name for each in found.added], found.vanished) == (["unit"], ["word"])
    assert found.unanswered == found.added
    found, workflow = update(made(word="Hi"), now, unit="t")
    assert values_of(workflow, "words") == {"word": "Hi", "mark": "!", "unit": "t"}
    assert workflow["_template"]["answers"] == {"unit": "t"}


def test_an_answer_that_the_new_schema_refuses_has_to_be_given_again() -> None:
    now = greeting()
    now["template.json"]["parameters"]["times"]["maximum"] = 3
    with pytest.raises(AnswersInvalid, match="times"):
        update(made(times=5), now)
    assert values_of(update(made(times=5), now, times=3)[1], "line")["times"] == 3


@pytest.mark.parametrize("base", ["", "not base64", "eJwDAAAAAAE="])
def test_a_damaged_origin_is_refused(base: str) -> None:
    mine = made()
    mine["_template"]["base"] = base
    with pytest.raises(OriginInvalid, check=transcribed()):
        update(mine, greeting())


def verdict(mine: Any, now: Folder, **results: Any) -> MergeVerdict:
    found, workflow = update(mine, now)
    return check_merged_workflow(template_of(now), found.plain, workflow, results)["ann"]


def test_samples_tolerate_parameter_values_but_not_breaking_edits() -> None:
    mine = made(word="Hi")
    assert verdict(mine, greeting()).passed
    values_of(mine, "words")["mark"] = "."
    assert not verdict(mine, greeting()).passed


def test_a_template_that_fails_its_own_sample_does_not_pass() -> None:
    now = greeting()
    values_of(now["workflow.json"], "words")["mark"] = "?"
    assert not verdict(made(word="Hi"), now).passed


def test_an_added_step_with_an_effect_is_reported_until_it_has_a_mock_result() -> None:
    mine = made()
    mine["nodes"].append(
        {"id": "tell", "type": "http", "data": {"url": "https://example.com", "method": "POST"}}
    )
    mine["edges"] = [{"source": "tell", "target": "words"}, *mine["edges"]]
    assert "tell" in verdict(mine, greeting()).why
    assert verdict(mine, greeting(), tell={}) == MergeVerdict(True)
    assert verdict(mine | {"_samples": {"results": {"tell": {}}}}, greeting()) == MergeVerdict(True)
    assert step_of(update(mine, greeting())[1], "tell")
