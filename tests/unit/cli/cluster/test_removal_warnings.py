"""Tests the warnings about region failures that `remove` prints before it asks for confirmation."""

from __future__ import annotations

from types import SimpleNamespace

from cli.cluster.removal_warnings import is_regional_voter, region_tolerance_warning
from tests.transcripts import transcribed


def voter(name: str, status: str = "up") -> SimpleNamespace:
    return SimpleNamespace(id=name, region=name[:2], witness=name == "ap1", vote="voter", status=status)


def test_regions_whose_loss_would_break_quorum_after_the_removal_are_named() -> None:
    members = [voter(name) for name in ("eu1", "eu2", "us1", "us2", "ap1")]
    assert region_tolerance_warning(members, members[0]) == transcribed("us")
    assert region_tolerance_warning(members, members[4]) == transcribed("eu", "us")
    members[0] = voter("eu1", "down")
    assert region_tolerance_warning(members, members[0]) == "", "it does not count any more"
    assert not is_regional_voter(SimpleNamespace(region="", vote="voter"))
