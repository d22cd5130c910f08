"""Tests for choosing the readable and writable paths of a sandbox before it is built."""

from __future__ import annotations

import os
import sys
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import ModuleType

import pytest

from cli.server.sandbox_options import with_sandbox_settings
from node.worker.sandbox.folders import FolderRefused, WritableFolders
from node.worker.sandbox.view import FilesystemView, module_paths, why_not_mountable
from node.worker.settings import WorkerSettings
from tests.transcripts import Transcribed, transcribed


def make(root: Path, *names: str) -> None:
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).touch()


def below(root: Path, paths: list[str]) -> list[str]:
    return [os.path.relpath(path, root) for path in paths]


def test_only_modules_and_packages_of_a_home_folder_on_the_import_path_are_visible(tmp_path: Path) -> None:
    make(tmp_path, "steps.py", "shop/__init__.py", "plain/steps.py", "out/__init__.py")
    make(tmp_path, ".env", ".ssh/id", "Downloads/setup.py", "thaiyyal-data/live.db", "site-packages/a/b")
    plain = ModuleType("plain")
    plain.__spec__ = ModuleSpec("plain", None)
    plain.__spec__.submodule_search_locations = [str(tmp_path / "plain")]
    path = [str(tmp_path), str(tmp_path / "site-packages")]
    wanted = module_paths(path, {"plain": plain}, written=[str(tmp_path / "out")])
    assert below(tmp_path, FilesystemView(wanted, []).bound) == ["plain", "shop", "site-packages", "steps.py"]


def test_a_folder_is_mounted_without_its_hidden_entries(tmp_path: Path) -> None:
    make(tmp_path, "app/code.py", "app/var/data/live.db", "app/var/note", "app/keys/real", "app/lib/a")
    (tmp_path / "app/key").symlink_to("keys/real")
    (tmp_path / "app/short").symlink_to("lib")
    hidden = [str(tmp_path / "app" / name) for name in ("var/data", "key", "not-yet")]
    view = FilesystemView([str(tmp_path / "app"), str(tmp_path / "app/var/data/live.db")], hidden)
    assert below(tmp_path, view.bound) == ["app/code.py", "app/lib", "app/var/note"]
    assert view.links == {str(tmp_path / "app/short"): "lib"}


def test_symlinks_leading_to_required_paths_are_included(tmp_path: Path) -> None:
    make(tmp_path, "python-3.13.1/bin/python", "python-3.13.1/other")
    (tmp_path / "python-3.13").symlink_to("python-3.13.1")
    (tmp_path / "python").symlink_to(tmp_path / "python-3.13/bin/../bin/python")
    view = FilesystemView([str(tmp_path / "python"), str(tmp_path / "missing")], [])
    assert below(tmp_path, view.bound) == ["python-3.13.1/bin/python"]
    assert below(tmp_path, list(view.links)) == ["python", "python-3.13"]


@pytest.mark.parametrize("path", ["/", "/etc", "/tmp", "/proc/self", "/dev/null", "/no/such"])
def test_a_path_that_cannot_be_added_is_reported(path: str) -> None:
    assert path in why_not_mountable(path)


def folders_in(root: Path, *offers: str) -> WritableFolders:
    make(root, "app/steps.py", "app/out/old", "files/shop/old", "files/bank/old", "state/data/live.db")
    (root / "files/shop/link").symlink_to(root / "files/bank")
    (root / "short").symlink_to(root / "files")
    code = FilesystemView([str(root / "app/steps.py")], [str(root / "state/data")])
    return WritableFolders([os.path.join(root, offer) for offer in offers], code, [str(root / "app")], None)


@pytest.mark.parametrize(
    ("offer", "folder", "real"),
    [
        ("files", "files", "files"),
        ("files/{tenant}", "files/shop/new/deep", "files/shop/new/deep"),
        ("short/of-{tenant}", "short/of-shop", "files/of-shop"),
        ("app/out", "app/out", "app/out"),
    ],
)
def test_a_folder_below_an_allowed_path_is_created_and_opened(
    tmp_path: Path, offer: str, folder: str, real: str
) -> None:
    descriptor = folders_in(tmp_path, offer).open(str(tmp_path / folder), "shop")
    assert os.path.samestat(os.fstat(descriptor), (tmp_path / real).stat())
    os.close(descriptor)


@pytest.mark.parametrize(
    ("offer", "folder", "why"),
    [
        ("files/{tenant}", "files/bank", transcribed("--sandbox-write")),
        ("files/{tenant}", "files/shop2", transcribed("--sandbox-write")),
        ("files/{tenant}", "files/shop/../bank", transcribed("--sandbox-write")),
        ("files/{tenant}", "files/shop/link", transcribed()),
        ("files/{tenant}", "files/shop/link/new", transcribed()),
        ("state", "state", transcribed()),
        ("state", "state/data/payloads", transcribed()),
        ("app", "app/json", transcribed()),
        ("/", "/etc", transcribed()),
    ],
)
def test_other_folders_are_refused_with_the_reason(
    tmp_path: Path, offer: str, folder: str, why: Transcribed
) -> None:
    with pytest.raises(FolderRefused, check=why):
        folders_in(tmp_path, offer).open(os.path.join(tmp_path, folder), "shop")
    assert not (tmp_path / "files/bank/new").exists()


def hidden_with(command: str | None) -> tuple[str, ...]:
    options = {"master_key_command": command, "wall_read": (), "wall_write": (), "walled_runners_max": None}
    return with_sandbox_settings(WorkerSettings(), options).hidden


@pytest.mark.parametrize("command", ["cat {}", "{}", "open-key --from={}", "sh -c 'base64 -d <{}|head -1'"])
def test_a_file_that_the_command_for_the_master_key_names_is_hidden(tmp_path: Path, command: str) -> None:
    (tmp_path / "key").touch(0o755)
    assert str(tmp_path / "key") in hidden_with(command.format(tmp_path / "key"))


def test_a_program_in_the_master_key_command_stays_visible() -> None:
    assert hidden_with(f"timeout 5 {sys.executable} -m keys") == hidden_with(None)


def test_the_credentials_of_a_service_are_hidden(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CREDENTIALS_DIRECTORY", str(tmp_path))
    assert str(tmp_path) in hidden_with(None)
