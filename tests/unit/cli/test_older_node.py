"""The CLI suggests an upgrade if the node does not have the route that a command needs."""

from __future__ import annotations

import pytest

from cli.common import exits
from cli.debugging.time_travel.formatting import api_error_lines
from cli.main import _report_client_error
from tests.transcripts import transcribed
from thaiyyal.client import ApiError

NO_ROUTE = ApiError(404, {"code": "no_such_route", "detail": "missing", "what_to_do": "See the route list."})


def test_a_command_shows_the_upgrade_hint_instead_of_the_nodes_advice(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert _report_client_error(NO_ROUTE) == exits.REFUSED
    _, hint = capsys.readouterr().err.splitlines()
    assert hint != NO_ROUTE.what_to_do
    assert hint == transcribed()


def test_the_debugger_shows_the_upgrade_hint_instead_of_the_nodes_advice() -> None:
    _, hint = api_error_lines(NO_ROUTE, None, None)
    assert hint != NO_ROUTE.what_to_do
    assert hint == transcribed()
