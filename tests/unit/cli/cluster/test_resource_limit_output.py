"""Tests of the lines in which `members` and `doctor` report how each node enforces resource limits."""

from cli.cluster.member_output import limits_lines
from tests.transcripts import transcribed
from tests.unit.cli.cluster.test_doctor import member


def test_limits_that_the_kernel_enforces_are_distinguished_from_watched_limits() -> None:
    members = [
        member("first", limits="kernel"),
        member("second", limits="watched", no_kernel_limits_reason="no cgroups"),
    ]
    assert limits_lines(members) == [transcribed("first"), transcribed("second", "no cgroups")]
