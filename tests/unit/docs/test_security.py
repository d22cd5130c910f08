"""Checks that the permissions table is current, and that the threat model and the ASVS page cite tests.

test_operations.py checks that the cited tests exist.
"""

from __future__ import annotations

import re
from collections import Counter
from pathlib import Path
from typing import Final

from node.authorization.policies import parse_policies
from node.authorization.step_evaluator import StepPolicyEvaluator, StepPrincipal
from tools.docs.permissions import DOCUMENT, renewed

DOCS: Final = Path(__file__).parents[3] / "docs"
VERDICTS: Final = ("Met", "Not applicable", "**open**")
LEVELS: Final = (
    "22 1111122223 112222222223 222 123",
    "122 112 12223 23",
    "3 113 12223 11222233 11122333 3 22333",
    "12233 23333 22 1222",
    "2 112333 113 222",
    "122 111111112222 11223333 112233 22222333 2223 33 2222",
    "222 1111 22 11222 223 22",
    "1233 1123 133 23",
    "111 1222",
    "22 223 22223 1111122222233333 22222 22 222",
    "2233 22233 11233 1222 23 23 33",
    "12233 11 22223",
    "2333 222223 2233 1222233",
    "22 12223333 122",
    "12233 12233 1222222 3333",
    "2 22222 2222 222 2223",
    "23 22223333 22",
)
"""The requirement levels of OWASP ASVS 5.0.0: a string per chapter, a word per section, a digit per requirement."""
OF_DOCUMENTATION: Final = re.compile(r"(?:2|5|6|7|8|11|13|14|15|16)\.1\.\d+")
"""The sections that ask for documentation."""


def test_the_table_of_permissions_is_current() -> None:
    text = DOCUMENT.read_text()
    assert "| `executions:read` |" in text
    assert renewed(text) == text, "run: python -m tools.docs.permissions"


def rows(page: str, columns: int) -> list[list[str]]:
    """Return the body rows of the page's tables that have `columns` columns."""
    tables = re.findall(r"^\| --- .*\n((?:\|.*\n)+)", (DOCS / page).read_text(), re.MULTILINE)
    found = [line[2:-2].split(" | ") for table in tables for line in table.splitlines()]
    return [row for row in found if len(row) == columns]


def requirements() -> list[tuple[str, str, str, str]]:
    """Return the number, level, verdict and reason of each requirement on the ASVS page."""
    return [
        (number, level, verdict, reason)
        for numbers, level, _, verdict, reason in rows("internals/asvs-evidence.md", 5)
        for number in numbers.split(", ")
    ]


def test_each_level_1_and_2_requirement_is_listed_once_with_its_level() -> None:
    standard = [
        (f"{chapter}.{section}.{place}", level)
        for chapter, sections in enumerate(LEVELS, 1)
        for section, levels in enumerate(sections.split(), 1)
        for place, level in enumerate(levels, 1)
    ]
    assert Counter(level for _, level in standard) == {"1": 70, "2": 183, "3": 92}
    wanted = Counter(each for each in standard if each[1] != "3")
    found = Counter((number, level) for number, level, _, _ in requirements())
    assert (wanted - found, found - wanted) == ({}, {}), "(missing, too many)"


def test_a_met_requirement_cites_a_test_and_every_other_gives_a_reason() -> None:
    for number, _, verdict, reason in requirements():
        assert verdict in VERDICTS, number
        assert reason.strip(), number
        is_described = OF_DOCUMENTATION.fullmatch(number) and "](" in reason
        assert verdict != "Met" or "::test_" in reason or is_described, number


def test_each_open_level_1_requirement_names_what_prevents_it() -> None:
    causes = ("Prevented by released behaviour: ", "Prevented by an outside service: ")
    for number, level, verdict, reason in requirements():
        assert (level, verdict) != ("1", "**open**") or reason.startswith(causes), number


def test_the_summary_counts_match_the_rows() -> None:
    counts = Counter((level, verdict) for _, level, verdict, _ in requirements())
    by_level = {level: [counts[level, verdict] for verdict in VERDICTS] for level in "12"}
    wanted = [[level, *map(str, each), str(sum(each))] for level, each in by_level.items()]
    assert rows("security/asvs.md", 5) == wanted


def test_the_gaps_in_the_manual_are_open_requirements() -> None:
    gaps = {number for numbers, _, _ in rows("security/asvs.md", 3) for number in numbers.split(", ")}
    still_open = {(number, level) for number, level, verdict, _ in requirements() if verdict == "**open**"}
    assert {number for number, level in still_open if level == "1"} <= gaps
    assert gaps <= {number for number, _ in still_open}


def test_each_threat_cites_a_test_and_each_boundary_lists_its_residual_risk() -> None:
    threats = rows("internals/threat-mitigations.md", 4)
    assert len(threats) > 40
    assert [row[:2] for row in threats if not re.search(r"`tests/[^`]+`", row[3])] == []
    borders = (DOCS / "security/threat-model.md").read_text().split("\n## ")[1:]
    assert [border.partition("\n")[0] for border in borders if "**Residual risk:**" not in border] == []


def test_the_documented_cluster_policy_enables_the_sandbox_and_permits_nothing() -> None:
    [text] = re.findall(r"```cedar\n(.*?)```", (DOCS / "security/step-isolation.md").read_text(), re.DOTALL)
    evaluator = StepPolicyEvaluator([text])
    assert (len(parse_policies(text)), evaluator.requires_sandbox) == (1, True)
    verdict = evaluator.decide(
        StepPrincipal("shop", "refund", "pay_out"), "connect", "bank.example:443", is_public=True
    )
    assert verdict.answer == "no"
