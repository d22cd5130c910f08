"""Tests the values that options read from `@FILE`."""

from __future__ import annotations

from pathlib import Path

import pytest

from cli.common.files import InvalidDocumentFile, json_value


@pytest.mark.parametrize("name", ["result.json", "result.yaml"])
def test_an_empty_file_is_not_read_as_null(tmp_path: Path, name: str) -> None:
    file = tmp_path / name
    file.write_text("\n")
    with pytest.raises(InvalidDocumentFile):
        json_value(f"@{file}", "--value")
    file.write_text("null\n")
    assert json_value(f"@{file}", "--value") is None
