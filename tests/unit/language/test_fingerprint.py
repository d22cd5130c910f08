"""Tests for which definitions count as the same version, and which calls a new version breaks."""

import json

import pytest

from node.language.versions.calls import (
    InputChanges,
    SubWorkflowCall,
    describe_breakage,
    find_sub_workflow_calls,
    input_changes,
)
from node.language.versions.difference import diff_definitions
from node.language.versions.fingerprint import definition_fingerprint, parse_definition_json
from node.language.versions.layout import parse_tree
from tests.transcripts import transcribed
from thaiyyal.api.workflows.names import split_name

BASE = (
    '{"nodes":[{"id":"a","data":{"value":1.5,"n":9007199254740993}}],"edges":[{"source":"a","target":"b"}]}'
)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ('"id":"a"', '"position":{"x":1},"width":3,"selected":true,"id":"\\u0061"'),
        ('"value":1.5,"n":9007199254740993', '"n": 9007199254740993,\r\n"value": 1.50'),
        ('"source"', '"id":"e1","animated":true,"sourceHandle":null,"source"'),
        ('"nodes"', '"_notes":[{"text":"hi"}],"viewport":{"zoom":2},"nodes"'),
    ],
)
def test_layout_and_key_order_do_not_change_the_fingerprint(old, new):
    assert definition_fingerprint(BASE.replace(old, new)) == definition_fingerprint(BASE)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("993", "992"),
        ("1.5", '"1.5"'),
        ('"value"', '"width":3,"value"'),
        ('"source"', '"SourceHandle":"","source"'),
        ('"source"', '"condition":"true","source"'),
        ('"id":"a"', '"id":"a","class":"health"'),
    ],
)
def test_what_the_engine_reads_makes_another_version(old, new):
    assert definition_fingerprint(BASE.replace(old, new)) != definition_fingerprint(BASE)


def test_keys_of_which_the_last_one_wins_keep_their_order():
    assert definition_fingerprint('{"a":1,"A":2}') != definition_fingerprint('{"A":2,"a":1}')


def test_the_hash_is_that_of_the_sorted_text_as_versions_have_stored_it():
    # printf '{"a":[true,null],"b":"\\u00e9"}' | sha256sum
    assert definition_fingerprint('{"b":"é","a":[true,null]}').hex()[:16] == "d4489cd1ca7141a7"


def test_calls_are_found_with_their_versions_and_what_they_give():
    steps = {
        "plain": {"workflow_id": "tax", "inputs": {"net": "{{ 1 }}"}},
        "pinned": {"workflow_id": "tax", "version": 3},
        "fed": {"workflow_id": "tax@staging"},
        "computed": {"workflow_id": "{{ inputs.which }}"},
    }
    nodes = [{"id": id, "type": "sub_workflow", "data": data} for id, data in steps.items()]
    tree = {"nodes": [*nodes, 7], "edges": [{"source": "plain", "target": "fed"}]}
    assert (
        find_sub_workflow_calls(tree)
        == find_sub_workflow_calls(parse_definition_json(json.dumps(tree)))
        == [
            SubWorkflowCall("plain", "tax", None, frozenset({"net"})),
            SubWorkflowCall("pinned", "tax", 3, frozenset()),
            SubWorkflowCall("fed", "tax", "staging", None),
        ]
    )


def test_an_input_is_newly_required_when_it_loses_its_default():
    needed = {"required": True}
    before = {"inputs": {"a": needed, "b": {**needed, "default": 1}, "c": {}}}
    after = {"inputs": {"a": needed, "b": needed, "d": {**needed, "default": None}}}
    changes = input_changes(before, after)
    assert changes == InputChanges(("b",), ("c",))
    assert describe_breakage(SubWorkflowCall("s", "w", None, frozenset("ab")), changes) == ""
    assert describe_breakage(SubWorkflowCall("s", "w", None, frozenset("ac")), changes) == transcribed(
        "b", "c"
    )


@pytest.mark.parametrize(
    "name", ["@1", "o@", "o@0", "o@-1", "o@Live", "o@1@2", "o@a\n", "o@٣", "o@" + "9" * 5000]
)
def test_an_invalid_version_or_label_is_rejected(name):
    with pytest.raises(ValueError, check=transcribed()):
        split_name(name)


@pytest.mark.parametrize(
    ("writes", "counts"),
    [
        ('"csv"', True),
        ('"XML"', True),
        ('"{{ inputs.kind }}"', True),
        ('"EXCEL","columns":["a"]', False),
        ('"JSON"', False),
    ],
)
def test_keys_keep_their_order_where_they_become_columns(writes, counts):
    base = (
        '{"language":2,"inputs":{"g":{},"h":{},"i":{"type":"array","default":[{"x":1,"y":2}]}},'
        '"nodes":[{"id":"row","type":"set",'
        '"data":{"values":{"a":1,"b":2}}},{"id":"f","type":"format","data":{"sheet":"s","label":"l","output_type":KIND}}]}'
    ).replace("KIND", writes)
    for pair, fields in [
        (('"a":1', '"b":2'), ["order of data.values"] * counts),
        (('"x":1', '"y":2'), ["order of inputs.i.default.0"] * counts),
        (('"g":{}', '"h":{}'), ["order of inputs"] * counts),
        (('"sheet":"s"', '"label":"l"'), []),
        (('"id":"row"', '"type":"set"'), []),
    ]:
        other = base.replace(",".join(pair), ",".join(reversed(pair)))
        assert (definition_fingerprint(base) != definition_fingerprint(other)) == bool(fields)
        assert [each.field for each in diff_definitions(parse_tree(base), parse_tree(other))] == fields
