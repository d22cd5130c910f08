"""`access rules set` does not silently remove every rule."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.nodes.embedded_node import Tenant

SANDBOX = 'permit (principal, action == Action::"connect", resource == Host::"bank.example:443");'


@pytest.mark.parametrize(
    ("content", "typed", "options", "is_removed", "is_warned"),
    [
        ("", "n\n", (), False, True),
        ("// no rules\n\n", "\n", (), False, True),
        ("", "y\n", (), True, True),
        ("", "", ("--yes",), True, False),
        ("", None, (), True, True),  # A script has no terminal, and keeps working.
    ],
)
def test_a_file_without_rules_needs_confirmation_on_a_terminal(
    tenant: Tenant,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    *,
    content: str,
    typed: str | None,
    options: tuple[str, ...],
    is_removed: bool,
    is_warned: bool,
) -> None:
    file = tmp_path / "rules.cedar"
    file.write_text(content)
    tenant.request("PUT", "/v1/access/rules", {"text": SANDBOX})
    monkeypatch.setattr("os.isatty", lambda descriptor: typed is not None)

    done = tenant.cli("access", "rules", "put", str(file), *options, stdin=typed or "")

    assert (done.returncode == 0) == is_removed
    assert (tenant.request("GET", "/v1/access/rules")["rules"] == []) == is_removed
    assert ("sandbox" in done.stderr) == is_warned
    tenant.request("PUT", "/v1/access/rules", {"text": ""})
