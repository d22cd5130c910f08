"""`access rules set` does not silently remove every rule, the sandbox or the block on a user."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.nodes.embedded_node import Tenant
from thaiyyal.client import ApiError, SyncClient

SANDBOX = 'permit (principal, action == Action::"connect", resource == Host::"bank.example:443");'


@pytest.fixture
def client(tenant: Tenant) -> Iterator[SyncClient]:
    with tenant.client() as opened:
        yield opened


@pytest.mark.parametrize(
    ("content", "typed", "options", "is_removed", "is_warned"),
    [
        ("", "n\n", (), False, True),
        ("// no rules\n\n", "\n", (), False, True),
        ("", "y\n", (), True, True),
        ("", "", ("--yes",), True, False),
        ("", None, (), False, True),  # A script has no terminal.
        ("", None, ("--yes",), True, False),
        ("", "y\n", ("--json",), False, True),
    ],
)
def test_a_file_without_rules_needs_confirmation(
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

    done = tenant.cli("access", "rules", "set", str(file), *options, stdin=typed or "")

    assert (done.returncode == 0) == is_removed
    assert (tenant.request("GET", "/v1/access/rules")["rules"] == []) == is_removed
    assert ("sandbox" in done.stderr) == is_warned
    tenant.request("PUT", "/v1/access/rules", {"text": "", "remove_all": True})


@pytest.mark.parametrize(
    ("rule", "effect"),
    [
        (SANDBOX, "without the sandbox"),
        (
            'forbid (principal == User::"eve", action, resource) when { principal.login == "oidc" };',
            "blocks eve",
        ),
    ],
)
def test_a_protection_is_removed_only_with_consent(client: SyncClient, rule: str, effect: str) -> None:
    access, other = client.access, 'forbid (principal, action == Action::"secret", resource);'
    access.put_rules(rule)
    access.put_rules(other + rule)
    with pytest.raises(ApiError, match=effect):
        access.put_rules(other)
    assert len(access.put_rules(other, remove_all=True)["rules"]) == 1
    access.put_rules("", remove_all=True)


def test_the_api_removes_all_rules_only_with_consent(client: SyncClient) -> None:
    access = client.access
    access.put_rules("// There are no rules to lose yet.")
    access.put_rules(SANDBOX)
    for text in ("", "// no rules"):
        with pytest.raises(ApiError) as refusal:
            access.put_rules(text)
        assert (refusal.value.code, refusal.value.problems[0]["path"]) == ("consent_required", "remove_all")
    assert access.rules()["text"] == SANDBOX
    assert access.put_rules("", remove_all=True)["rules"] == []
