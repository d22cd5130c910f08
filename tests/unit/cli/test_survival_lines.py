"""What `remove` says of regions before it asks."""

from __future__ import annotations

from types import SimpleNamespace

from cli.survival_lines import cost_of_going, holds_a_region
from tests.transcripts import transcribed


def voter(name: str, status: str = "up") -> SimpleNamespace:
    return SimpleNamespace(id=name, region=name[:2], witness=name == "ap1", vote="voter", status=status)


def test_the_regions_that_become_fatal_without_a_voter_are_named() -> None:
    members = [voter(name) for name in ("eu1", "eu2", "us1", "us2", "ap1")]
    assert cost_of_going(members, members[0]) == transcribed("us")
    assert cost_of_going(members, members[4]) == transcribed("eu", "us")
    members[0] = voter("eu1", "down")
    assert cost_of_going(members, members[0]) == "", "it does not count any more"
    assert not holds_a_region(SimpleNamespace(region="", vote="voter"))
