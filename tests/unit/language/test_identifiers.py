"""Tests for identifiers that look like numbers, in each place that infers a type."""

from __future__ import annotations

from typing import Any

import click
import pytest

from cli.common.options import parse_pairs
from tests.unit.language.v2.step_runs import run_step


@pytest.mark.parametrize(
    ("name", "text", "value"),
    [
        ("zip", "01067", "01067"),
        ("phone", "+4930123456", "+4930123456"),
        ("part", "12E3", "12E3"),
        ("commit", "5e31234", "5e31234"),
        ("api_version", "1.10", "1.10"),
        ("appVersion", "1.10", "1.10"),
        ("conversion", "1.10", 1.1),
        ("price", "12.50", 12.5),
        ("size", "1.250E+01", 12.5),
    ],
)
def test_csv_yaml_and_the_command_line_agree(name: str, text: str, value: Any) -> None:
    assert run_step("parse", {"input_type": "CSV"}, f"{name}\n{text}\n") == [{name: value}]
    assert run_step("parse", {"input_type": "YAML"}, f"{name}: {text}\n") == {name: value}
    context = click.Context(click.Command("run"))
    assert parse_pairs(context, click.Option(["-i"]), [f"{name}={text}"]) == {name: value}
