"""Tests how the audit log records a node's settings."""

from __future__ import annotations

from pathlib import Path

from node.coordinator.state.audit.audit_records import TEXT_CHARS_MAX
from node.features.audit.events.queries import batch_setting_changes
from node.features.audit.events.state import format_setting_changes
from node.identity.master_keys import MasterKeys
from node.language.steps.base import NamedClient
from node.process.settings import NodeSettings
from node.process.settings_digest import KEY_FILE, non_default_settings
from node.worker.http_steps.proxies import Proxies


def chosen_with(directory: Path, password: str = "hunter2", token: str = "first") -> dict[str, str]:
    settings = NodeSettings.from_options(
        data_dir=directory,
        allow_http=True,
        voters=5,
        token=token,
        otlp=f"https://ann:{password}@collector.example",
        proxies=Proxies(https=f"http://ann:{password}@proxy.example"),
        http_clients={"bank": NamedClient("https://bank.example", {"Authorization": password})},
        master_keys=MasterKeys([bytes(32)]),
    )
    return non_default_settings(settings)


def test_numbers_and_flags_are_recorded_with_values_and_other_settings_by_name_only(tmp_path: Path):
    found = chosen_with(tmp_path)
    assert "hunter2" not in repr(found)
    del found["version"]
    assert set(format_setting_changes(found).split(", ")) == {
        *("cluster.voters=5", "worker.language.allow_http=true", "master_keys"),
        *("tracing.endpoint", "worker.proxies.https", "worker.http_clients"),
    }


def test_a_new_password_is_a_change_but_a_new_join_token_is_not(tmp_path: Path):
    before = chosen_with(tmp_path)
    assert list(batch_setting_changes(before, chosen_with(tmp_path, token="second"))) == []
    (changed,) = batch_setting_changes(before, chosen_with(tmp_path, "hunter3"))
    assert format_setting_changes(changed) == "tracing.endpoint, worker.http_clients, worker.proxies.https"


def test_no_digest_can_be_made_without_the_key_of_the_node(tmp_path: Path):
    before = chosen_with(tmp_path)
    assert (tmp_path / KEY_FILE).stat().st_mode & 0o077 == 0
    (tmp_path / KEY_FILE).write_bytes(b"")
    assert chosen_with(tmp_path)["tracing.endpoint"] != before["tracing.endpoint"]


def test_many_changes_go_into_several_records_and_no_name_is_cut():
    before = {f"coordinator.limit_{number:03}": "=1" for number in range(100)}
    words = [format_setting_changes(part) for part in batch_setting_changes(before, {})]
    assert max(map(len, words)) <= TEXT_CHARS_MAX
    assert ", ".join(words).split(", ") == [f"{name}=default" for name in before]
