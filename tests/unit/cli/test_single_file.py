"""Tests the single-file distribution: the cleanup of old versions, installation, and the user's package folder."""

from __future__ import annotations

import fcntl
import json
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest
from click.testing import CliRunner

from cli.main import commands
from cli.single_file import owners, packages, startup, versions
from cli.ui import hints
from node.worker.supervision.runner_user import RunnerUser, first_inaccessible_folder
from tests.transcripts import note_command, transcribed

OWN = "lib/thaiyyal-node"


def version(folder: Path, digit: str, *, started_s_ago: float = 2 * versions.UNUSED_S_MIN) -> Path:
    tree = folder / (digit * 32)
    (tree / OWN).mkdir(parents=True)
    (tree / OWN / "in-use").write_text("x")
    (tree / OWN / "start.sh").write_text(f'echo {digit} "$THAIYYAL_PACKAGES" "$@"\n')
    (tree / OWN / "started").touch()
    os.utime(tree / OWN / "started", (time.time() - started_s_ago,) * 2)
    return tree


def digits(folder: Path) -> str:
    return "".join(sorted(path.name[0] for path in folder.iterdir() if not path.name.startswith(".")))


def output(*command: str | Path) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()


def test_only_unused_versions_that_were_not_started_recently_are_removed(tmp_path: Path) -> None:
    own, used, _ = (version(tmp_path, digit) for digit in "123")
    version(tmp_path, "4", started_s_ago=versions.UNUSED_S_MIN - 60)
    (tmp_path / ("5" * 32)).mkdir()  # not created by the launcher
    lock_handle = startup.lock_version(str(used))
    assert lock_handle is not None
    versions.remove_unused(tmp_path, retained={own.name})
    assert digits(tmp_path) == "1245"
    lock_handle.close()
    versions.remove_unused(tmp_path, retained={own.name})
    assert digits(tmp_path) == "145"


def test_nothing_is_removed_while_another_start_unpacks(tmp_path: Path) -> None:
    version(tmp_path, "1")
    (tmp_path / ".unpacking").mkdir()
    with (tmp_path / ".lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        versions.remove_unused(tmp_path, retained=())
        assert (digits(tmp_path), (tmp_path / ".unpacking").exists()) == ("1", True)
    versions.remove_unused(tmp_path, retained=())
    assert [path.name for path in tmp_path.iterdir()] == [".lock"]


def test_an_installation_keeps_the_version_before_and_those_in_use(tmp_path: Path) -> None:
    folder, lock_handle = tmp_path / "it's here", None
    for digit in "1234":
        command = versions.install(version(tmp_path, digit), folder)
        assert output(command, "a b") == f"{digit} {folder} a b"
        lock_handle = lock_handle or startup.lock_version(str(folder / "versions" / (digit * 32)))
    assert digits(folder / "versions") == "134"
    versions.install(tmp_path / ("4" * 32), folder)
    assert digits(folder / "versions") == "134", "the same again is no update"


@pytest.mark.parametrize("fault", ["has a bin", "is open"])
def test_it_is_installed_only_into_a_folder_of_its_own(tmp_path, monkeypatch, fault) -> None:
    monkeypatch.setattr("cli.server.commands.install.single_file", lambda: version(tmp_path, "1"))
    folder = tmp_path / "above" / "to"
    (folder / "bin" if fault == "has a bin" else folder).mkdir(parents=True)
    folder.parent.chmod(0o757 if fault == "is open" else 0o755)
    done = CliRunner().invoke(commands, ["self", "install", str(folder)])
    note_command(["self", "install"], done.output)
    assert (done.exit_code, done.output, (folder / "versions").exists()) == (2, transcribed(), False)


def test_install_prints_the_installed_command_as_json(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("cli.server.commands.install.single_file", lambda: version(tmp_path, "1"))
    done = CliRunner().invoke(commands, ["self", "install", str(tmp_path / "to"), "--json"])
    assert json.loads(done.stdout) == {"installed": str(tmp_path / "to/bin/thaiyyal-node")}


def test_scripts_never_fall_back_to_a_file_that_anybody_could_put_there(tmp_path: Path) -> None:
    tmp_path.chmod(0o1777)
    assert owners.ownership_problem(tmp_path / "file") == ""
    assert owners.ownership_problem(tmp_path / "file", may_be_in_tmp=False) == transcribed(tmp_path)
    assert owners.ownership_problem(Path("/usr/bin/env"), may_be_in_tmp=False) == ""
    packages.prepare(tmp_path / "own", tmp_path / "gone", command=None)
    done = subprocess.run([tmp_path / "own/bin/python"], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (5, transcribed())


@pytest.mark.parametrize(
    ("arguments", "is_bound"),
    [
        ("install click", True),
        ("install -t x click", False),
        ("install --target=x a", False),
        ("wheel a", False),
    ],
)
def test_pip_constraints_apply_only_to_installs_into_the_node_environment(
    arguments: str, is_bound: bool
) -> None:
    assert startup.installs_here(arguments.split()) is is_bound


def test_scripts_fall_back_to_the_single_file_when_their_version_is_removed(tmp_path: Path) -> None:
    for name in (f"tree/bin/{packages.PYTHON}", "file"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f'#!/bin/sh\necho {name[:4]} "$@"\n')
        (tmp_path / name).chmod(0o755)
    packages.prepare(tmp_path / "own", tmp_path / "tree", command=tmp_path / "file")
    assert output(tmp_path / "own/bin/python", "script") == "tree script"
    (tmp_path / "tree/bin" / packages.PYTHON).unlink()
    assert output(tmp_path / "own/bin/python", "script") == "file python script"


@pytest.mark.parametrize("has", ["pyvenv.cfg", "bin/python3"])
def test_the_folder_of_another_python_is_left_as_it_is(tmp_path: Path, has: str) -> None:
    (tmp_path / "bin").mkdir()
    (tmp_path / has).write_text("theirs")
    packages.prepare(tmp_path, Path("/tree"), command=Path("/file"))
    assert [path.read_text() for path in tmp_path.rglob("*") if path.is_file()] == ["theirs"]


def test_packages_of_another_python_are_named_until_they_are_installed_again(tmp_path: Path) -> None:
    old = tmp_path / "lib/python3.9/site-packages"
    for name in ("pandas-2.2.0", "numpy-2.0.1"):
        (old / f"{name}.dist-info").mkdir(parents=True)
    (old / "pandas-2.2.0.dist-info/REQUESTED").touch()
    assert packages.stale_packages_warning(tmp_path, "./file").replace(
        packages.PYTHON, "<python>"
    ) == transcribed("./file python -m pip install pandas==2.2.0")
    (tmp_path / "lib" / packages.PYTHON / "site-packages/pandas-2.3.0.dist-info").mkdir(parents=True)
    assert packages.stale_packages_warning(tmp_path, "./file") == ""


def test_tls_trusts_the_roots_of_the_system_if_it_has_any(tmp_path: Path) -> None:
    (tmp_path / "empty").touch()
    places = tuple(str(tmp_path / name) for name in ("empty", "roots"))
    assert startup.ca_bundle_path("/tree", places) == "/tree/ssl/cacert.pem"
    (tmp_path / "roots").write_text("-")
    assert startup.ca_bundle_path("/tree", places) == places[1]


def test_the_folder_that_blocks_the_runner_user_is_identified() -> None:
    stranger = RunnerUser("steps", 54321, 54321, "/")
    assert first_inaccessible_folder(stranger, Path("/usr/bin")) is None
    assert first_inaccessible_folder(stranger, Path("/proc/self/fd")) == Path("/proc/self/fd")


def test_commands_in_messages_use_the_invoked_file_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file, text = tmp_path / "node-x86_64", "`thaiyyal-node self python -m pip install 'thaiyyal-node[otel]'`"
    file.touch(0o755)
    monkeypatch.setattr(hints, "single_file", lambda: tmp_path)
    monkeypatch.setattr(sys, "argv", [str(file)])
    monkeypatch.setenv("PATH", "/nowhere")
    assert (
        hints.with_node(hints.with_node(text)) == f"`{file} self python -m pip install 'thaiyyal-node[otel]'`"
    )
    monkeypatch.setenv("PATH", str(tmp_path))
    assert hints.program_name() == "node-x86_64"
    (tmp_path / "thaiyyal-node").symlink_to(file)
    assert hints.with_node(text) == text


def test_the_python_command_runs_the_node_interpreter_with_all_arguments() -> None:
    code = "import sys; print(sys.prefix, sys.argv[1:])"
    printed = output(sys.executable, "-m", "cli.main", "self", "python", "-c", code, "--", "--help")
    assert printed == f"{sys.prefix} ['--', '--help']"


def test_an_environment_without_pip_suggests_the_uv_command(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cli.server.commands.python.find_spec", lambda name: None)
    done = CliRunner().invoke(commands, ["self", "python", "-m", "pip", "install", "pandas"])
    assert done.exit_code == 1
    assert "uv pip install pandas --python " in done.output


def test_only_the_single_file_installs_itself(tmp_path: Path) -> None:
    done = CliRunner().invoke(commands, ["self", "install", str(tmp_path / "to")])
    assert (done.exit_code, list(tmp_path.iterdir())) == (2, [])
