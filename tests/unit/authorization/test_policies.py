"""Tests for parsing policies, and for the errors about invalid ones."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from node.authorization.caller import Caller
from node.authorization.evaluator import TENANT, PolicyEvaluator
from node.authorization.permissions import PERMISSION_REQUIREMENTS, Permission
from node.authorization.policies import (
    _TOO_LONG,
    BUILT_IN,
    RESOURCE_TYPES,
    PoliciesInvalid,
    PolicyApprovalRequirement,
    load_policies,
    merge_policies,
    parse_policies,
    rules_bytes_max,
    rules_max,
)
from tests.transcripts import Transcribed, transcribed

PERMIT_ALL = "permit (principal, action, resource);"
FORBID_ALL = "forbid (principal, action, resource);"


def problems(text: str) -> list[tuple[str, str]]:
    with pytest.raises(PoliciesInvalid) as caught:
        parse_policies(text)
    return list(caught.value.problems)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("permit (principal, action, resource)", "unexpected end of input"),
        ('permit (principal == Usr::"ann", action, resource);', "unrecognized entity type `Usr`"),
        ('permit (principal, action == Action::"fly", resource);', 'unrecognized action `Action::"fly"`'),
        (
            'permit (principal, action == Action::"cluster:read", resource == Workflow::"w");',
            "unable to find an applicable action",
        ),
        ("permit (principal, action, resource) when { principal.age > 3 };", "attribute `age`"),
        ("permit (principal, action, resource) when { principal.name > 3 };", "expected"),
        ("permit (principal == ?principal, action, resource);", transcribed()),
        (f'@owner("ann") {PERMIT_ALL}', transcribed("@owner", "@id", "@about", "@agree", "@urgent")),
        (f'@id("a/b") {PERMIT_ALL}', transcribed()),
        (f'@id("{"a" * 81}") {PERMIT_ALL}', transcribed("80")),
        (f'@id("role admin") {PERMIT_ALL}', transcribed()),
        (f'@id("grants") {FORBID_ALL}', transcribed()),
        (f'@id("x") @agree("1 of x") {PERMIT_ALL}', transcribed("@agree")),
        (f'@urgent("1h") {FORBID_ALL}', transcribed("@urgent", "@agree")),
        (f'@agree("1 of x") {FORBID_ALL}', transcribed("@agree", "@id")),
        (f'@id("x") @agree {FORBID_ALL}', transcribed("@agree('')")),
        (f'@id("x") @agree("0 of x") {FORBID_ALL}', transcribed('@agree("2 of finance")')),
        (f'@id("x") @agree("21 of x") {FORBID_ALL}', transcribed('@agree("2 of finance")')),
        (f'@id("x") @agree("1 of role:boss") {FORBID_ALL}', transcribed('@agree("1 of role:admin")')),
        (f'@id("x") @agree("1 of x") @urgent("9h") {FORBID_ALL}', transcribed("8 hours")),
        (f'@id("x") @agree("1 of x") @urgent("0m") {FORBID_ALL}', transcribed("8 hours")),
        ("/* one; two */ " + PERMIT_ALL, "unexpected token `/`"),
    ],
)
def test_an_invalid_rule_is_reported_with_reason_and_line(text: str, said: Transcribed | str) -> None:
    found = problems(f"{PERMIT_ALL}\n\n{text}")
    assert {place for place, _ in found} <= {"line 3", "line 5"}
    messages = "\n".join(what for _, what in found)
    # The plain strings are messages of the Cedar library.
    assert said in messages if isinstance(said, str) else messages == said


def test_all_problems_are_reported_at_once() -> None:
    found = problems(f'{PERMIT_ALL}\n@id("a/b") {PERMIT_ALL}\n\n@agree("x") {FORBID_ALL}')
    assert [place for place, _ in found] == ["line 2", "line 4"]


def test_rule_names_are_unique_including_generated_ones() -> None:
    assert problems(f'@id("a") {PERMIT_ALL}\n@id("a") {FORBID_ALL}') == [("line 2", transcribed("1", "'a'"))]
    assert problems(f'@id("rule 2") {PERMIT_ALL}\n{FORBID_ALL}')[0][0] == "line 2"
    assert [
        rule.id
        for rule in parse_policies(f'{PERMIT_ALL} @id("a") {PERMIT_ALL} {FORBID_ALL} @id("") {PERMIT_ALL}')
    ] == [
        "rule 1",
        "a",
        "rule 3",
        "rule 4",
    ]


def test_approval_annotations_are_parsed_up_to_their_limits() -> None:
    [rule] = parse_policies(f'@id("x") @agree("20 of the board") @urgent("8h") {FORBID_ALL}')
    assert (rule.agreement, rule.urgent_s, rule.permits) == (
        PolicyApprovalRequirement(20, "the board"),
        28800.0,
        False,
    )
    [rule] = parse_policies(f'@id("x") @agree("1 of role:admin") @urgent("30m") {FORBID_ALL}')
    assert (rule.agreement, rule.urgent_s) == (PolicyApprovalRequirement(1, "role:admin"), 1800.0)


def test_rule_count_and_text_size_are_limited() -> None:
    assert len(parse_policies(PERMIT_ALL * rules_max)) == rules_max
    assert "rules_max=300" in problems(PERMIT_ALL * (rules_max + 1))[0][1]
    text = PERMIT_ALL + "//" + "é" * ((rules_bytes_max - len(PERMIT_ALL) - 2) // 2)
    text += "x" * (rules_bytes_max - len(text.encode()))
    assert len(parse_policies(text)) == 1
    assert "rules_bytes_max" in problems(text + "x")[0][1]


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("", []),
        ('// nothing; at "all', []),
        ("\ufeff", []),
        (f'\ufeff@id("a") {PERMIT_ALL}', ["a"]),
        (
            f'@id("a")\r\n{PERMIT_ALL.replace(" ", chr(13) + chr(10))}\r\n\r\n{FORBID_ALL}\r\n',
            ["a", "rule 2"],
        ),
        (f'// one; "two\n{PERMIT_ALL} // three" ; \n// four\n{FORBID_ALL}// five', ["rule 1", "rule 2"]),
        (
            f'permit (principal, action, resource) when {{ principal.name == "a;b // c" }}; {FORBID_ALL}',
            ["rule 1", "rule 2"],
        ),
        (
            f'permit (principal, action, resource) when {{ principal.name == "a\\";\\\\" }}; {FORBID_ALL}',
            ["rule 1", "rule 2"],
        ),
    ],
)
def test_files_are_accepted_as_editors_save_them(text: str, names: list[str]) -> None:
    """The rules that are validated one by one must be the rules that are later evaluated together."""
    rules = parse_policies(text)
    assert [rule.id for rule in rules] == names
    assert list(merge_policies([text]))[-len(names) :] == names or not names
    assert len(merge_policies([text])) == len(merge_policies([])) + len(names)


def test_tenant_and_global_rules_with_the_same_name_stay_distinct() -> None:
    found = merge_policies(
        [
            f'@id("a") {PERMIT_ALL}',
            f'@id("a") {FORBID_ALL} @id("a .2") {PERMIT_ALL}',
            f'@id("a") {PERMIT_ALL}',
        ]
    )
    assert [name for name in found if name.startswith("a")] == ["a", "a (2)", "a .2", "a (3)"]
    assert [found[name]["effect"] for name in ("a", "a (2)", "a (3)")] == ["permit", "forbid", "permit"]


def test_each_permission_has_resource_types_and_a_built_in_role_rule() -> None:
    assert set(RESOURCE_TYPES) == set(PERMISSION_REQUIREMENTS) - {Permission.OPEN}
    assert all(
        f'Action::"{permission}"' in BUILT_IN for permission in RESOURCE_TYPES.keys() - {Permission.DATA_HELD}
    )
    assert len(parse_policies(BUILT_IN.replace('@id("role', '@id("as role'))) == len(merge_policies([]))


def test_a_carriage_return_alone_ends_a_comment_and_a_line() -> None:
    text = f'// one\r@id("a") {PERMIT_ALL} // two\r@id("b") {FORBID_ALL}\n@id("c") {FORBID_ALL}\r'
    assert [rule.id for rule in parse_policies(text)] == list(merge_policies([text]))[-3:] == ["a", "b", "c"]
    assert problems(f'{PERMIT_ALL}\r{FORBID_ALL}\r\n@id("a/b") {PERMIT_ALL}')[0][0] == "line 3"


@pytest.mark.parametrize("end", ["\u2028", "\u2029", "\x85", "\x0b", "\x0c"])
def test_no_rule_is_lost_in_a_comment_that_an_editor_shows_as_ended(end: str) -> None:
    [(place, what)] = problems(f"{PERMIT_ALL}\n// the wall{end}{FORBID_ALL}")
    assert (place, f"U+{ord(end):04X}" in what, "comment" in what) == ("line 2", True, True)
    assert len(parse_policies(f"{PERMIT_ALL} // nothing follows{end}\n{FORBID_ALL}")) == 2


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (f"@id(“a”) {PERMIT_ALL}", transcribed()),
        (f'@id("a”) {PERMIT_ALL}', transcribed()),
        (
            'forbid (principal in Group::"night\xa0shift", action, resource);',
            transcribed("U+00A0 (no-break space)"),
        ),
        (
            'forbid (principal, action, resource == Workflow::"payout\u200b");',
            transcribed("U+200B (zero width space)"),
        ),
        (f"\ufeff{FORBID_ALL}", transcribed("U+FEFF")),
        (f"\x1b[31m{FORBID_ALL}", transcribed("U+001B")),
        (f"# the wall\n{FORBID_ALL}", transcribed()),
        (
            "forbid (prìncipal, action, resource);",
            transcribed("U+00EC", "grave"),
        ),
        ("forbid (principal, action, resource)\uff1b", transcribed("U+FF1B (fullwidth semicolon)")),
    ],
)
def test_stray_pasted_characters_are_named(text: str, said: Transcribed) -> None:
    place, what = problems(f"{PERMIT_ALL}\n{text}")[0]
    assert (place, what) == ("line 2", said), what


def test_a_missing_quote_is_not_blamed_on_the_letters_of_a_later_name() -> None:
    rule = 'forbid (principal == User::"José", action, resource);'
    text = "\n".join([rule.replace('José"', "ann"), PERMIT_ALL, rule])
    assert problems(text)[0][0] == "line 1"


def test_unusual_characters_are_allowed_where_they_are_harmless() -> None:
    assert (
        len(
            parse_policies(
                f'// “a\xa0b” # c\n@about("the “wall”,\xa0#1")\xa0{FORBID_ALL.replace(" ", chr(0xA0))}'
            )
        )
        == 1
    )
    assert len(parse_policies('forbid (principal in Group::"night\\u{a0}shift", action, resource);')) == 1


def _when(condition: str) -> str:
    return f"forbid (principal, action, resource) when {{ {condition} }};"


LONG = {
    "brackets": lambda n: _when("(" * n + "true" + ")" * n),
    "lists": lambda n: _when("[" * n + "1" + "]" * n + ".isEmpty()"),
    "records": lambda n: _when("{a:" * n + "true" + "}" * n + ".a" * n),
    "choices": lambda n: _when(" || ".join(["false"] * n)),
    "sums": lambda n: _when("+".join(["1"] * n) + " > 0"),
    "ifs": lambda n: _when("if true then true else " * min(n, 2500) + "true"),
    "clauses": lambda n: "forbid (principal, action, resource)" + "when{true}" * n + ";",
    "has": lambda n: _when("context has " + ".".join(["a"] * n)),
}


@pytest.mark.parametrize("shape", LONG)
@pytest.mark.slow
def test_a_rule_of_any_depth_is_either_evaluable_or_rejected(shape: str) -> None:
    """Cedar alone would overflow the stack, or accept a rule that it cannot parse again."""
    caller = Caller("jwt:ann", "acme", "admin", "jwt")
    for size in (*range(1, 70), 95, 190, 5000):
        text = LONG[shape](size)
        with ThreadPoolExecutor(1) as thread:
            error = thread.submit(parse_policies, text).exception()
        if error is None:
            assert size < 5000
            assert not PolicyEvaluator([text]).decide(caller, "admin", Permission.READ, TENANT, 0.0).problem
        else:
            assert (size > 20, _TOO_LONG in str(error)) == (True, True), (size, error)


def test_a_long_list_does_not_exceed_the_rule_length_limit() -> None:
    names = ", ".join(f'Workflow::"a.b-{number}"' for number in range(1000))
    assert len(parse_policies(_when(f"resource in [{names}]"))) == 1


def test_active_rules_equal_the_validated_rules() -> None:
    text = '// ours\r@id("a") @agree("2 of b") @urgent("5m") forbid (principal, action, resource);\r' + _when(
        "true"
    )
    assert load_policies(text) == parse_policies(text)
    assert load_policies("") == ()
