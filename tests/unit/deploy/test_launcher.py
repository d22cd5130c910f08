"""Tests deploy/launcher.sh with a fake Python interpreter that prints how it was started."""

from __future__ import annotations

import contextlib
import os
import random
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from deploy import executable
from tests.support.system.small_disk import mounted
from tests.transcripts import Transcribed, transcribed
from tests.waiting import wait_for_process

pytestmark = pytest.mark.shard("packaging")

MACHINE = os.uname().machine
NOBODY = 65534
FAKE_PYTHON = (
    '#!/bin/sh\necho "pid=$$"; echo "python=$0"; shift 3; for each; do echo "argument=$each"; done; env\n'
)
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")


@pytest.fixture(scope="module")
def payload(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    tree = tmp_path_factory.mktemp("tree")
    (tree / executable.OWN).mkdir(parents=True)
    (tree / "bin").mkdir()
    (tree / "bin" / f"python{executable.PYTHON}").write_text(FAKE_PYTHON)
    (tree / "bin" / f"python{executable.PYTHON}").chmod(0o755)
    (tree / "bin" / "python3").symlink_to(f"python{executable.PYTHON}")
    (tree / "ballast").write_bytes(random.Random(1).randbytes(200_000))
    shutil.copy(executable.DEPLOY / "start.sh", tree / executable.OWN)
    return executable.pack(tree, 1)


class Machine:
    """A folder with the single-file executable, a cache, and mocks of system programs."""

    def __init__(self, folder: Path, payload: bytes) -> None:
        self.folder, self.file, self.cache = folder, folder / "thaiyyal-node-x", folder / "the cache"
        executable.assemble(self.file, payload, machine=MACHINE, unpacked_mb=1)
        (folder / "bin").mkdir()
        self.env = {"PATH": f"{folder}/bin:/usr/bin:/bin", "THAIYYAL_CACHE": str(self.cache)}
        self.env["THAIYYAL_PACKAGES"] = str(folder / "the packages")
        self.user: int | None = None
        self.stand_in("sync", "")  # the real one would wait for the writes of all other tests

    def launch(self, *command: str | Path) -> subprocess.Popen[str]:
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        return subprocess.Popen(
            command or [self.file],
            env=self.env,
            cwd=self.folder,
            text=True,
            user=self.user,
            group=self.user,
            umask=0o077,
            start_new_session=True,
            **pipes,
        )

    def run(self, *command: str | Path) -> dict[str, str]:
        return read_invocation(self.launch(*command))

    def refusal(self) -> str:
        """Assert that the launch fails, and return its two lines: the cause and the advice."""
        process = self.launch()
        output, errors = process.communicate(timeout=30)
        assert (process.returncode, output, len(errors.splitlines())) == (5, "", 2), errors
        return self.portable(errors)

    def portable(self, text: str | Path) -> str:
        """Replace the folder and the architecture, which differ between runs or machines, by placeholders."""
        return str(text).replace(str(self.folder), "<folder>").replace(MACHINE, "<machine>")

    def stand_in(self, program: str, script: str) -> None:
        (self.folder / "bin" / program).write_text(f"#!/bin/sh\n{script}\n")
        (self.folder / "bin" / program).chmod(0o755)

    def unpacked(self) -> list[Path]:
        return [path for path in self.cache.iterdir() if path.name != ".lock"]

    def become_nobody(self, *, home: str | None) -> None:
        os.chown(self.folder, NOBODY, NOBODY)
        self.user, self.env = NOBODY, {"PATH": self.env["PATH"], **({} if home is None else {"HOME": home})}


def read_invocation(process: subprocess.Popen[str]) -> dict[str, str]:
    output, errors = process.communicate(timeout=30)
    assert (process.returncode, errors) == (0, "")
    lines = [line.partition("=") for line in output.splitlines()]
    arguments = "|".join(value for name, _, value in lines if name == "argument")
    return {name: value for name, _, value in lines} | {"arguments": arguments}


@pytest.fixture
def machine(payload: bytes) -> Iterator[Machine]:
    # pytest's own folder is not accessible to other users
    with tempfile.TemporaryDirectory(prefix="thaiyyal launcher ") as folder:
        yield Machine(Path(folder).resolve(), payload)


def test_the_launcher_execs_python_with_the_same_pid_and_arguments(machine: Machine) -> None:
    for _ in ("first", "later"):
        process = machine.launch(machine.file, "a b", "", "*", "--")
        found = read_invocation(process)
        assert (found["pid"], found["arguments"]) == (str(process.pid), f"{machine.file}|a b||*|--")
        assert found["THAIYYAL_PACKAGES"] == machine.env["THAIYYAL_PACKAGES"]


def test_it_unpacks_once_with_world_readable_modes_regardless_of_umask(machine: Machine) -> None:
    machine.run()
    machine.stand_in("tar", "exit 1")
    [tree] = machine.unpacked()
    assert machine.run()["python"] == f"{tree}/bin/python3"
    assert {path.stat().st_mode & 0o777 for path in [machine.cache, tree, *tree.rglob("*")]} == {0o644, 0o755}


@pytest.mark.parametrize("way", ["link", "path", "relative", "sh", "bash", "no path"])
def test_it_finds_itself_however_it_is_called(machine: Machine, way: str) -> None:
    (machine.folder / "bin" / "thaiyyal-node").symlink_to(machine.file)
    command = {
        "link": [machine.folder / "bin" / "thaiyyal-node"],
        "path": ["thaiyyal-node"],
        "relative": [f"./{machine.file.name}"],
        "no path": [machine.file],
    }.get(way, [way, machine.file.name])
    if way == "no path":
        (machine.folder / "bin" / "env").symlink_to("/usr/bin/env")
        machine.env["PATH"] = str(machine.folder / "bin")
    assert machine.run(*command)["python"].startswith(str(machine.cache))


def test_settings_of_another_python_are_put_aside_and_other_variables_stay(machine: Machine) -> None:
    machine.env |= {"PYTHONHOME": "/other", "PYTHONPATH": "/steps", "name": "mine", "TAR_OPTIONS": "--bad"}
    found = machine.run()
    assert not {"PYTHONHOME", "PYTHONPATH", "LC_ALL"} & found.keys()
    assert (found["THAIYYAL_PYTHONPATH"], found["name"], found["TAR_OPTIONS"]) == ("/steps", "mine", "--bad")


def test_concurrent_first_starts_unpack_once(machine: Machine) -> None:
    machine.stand_in("tar", 'echo >> unpacked; exec /bin/tar "$@"')
    processes = [machine.launch() for _ in range(6)]
    assert len({read_invocation(process)["python"] for process in processes}) == 1
    assert (machine.folder / "unpacked").read_text() == "\n"


def test_a_partial_unpack_is_never_run_and_is_cleaned_up(machine: Machine) -> None:
    machine.stand_in("tar", '/bin/tar "$@"; touch halfway; sleep 60')
    process = machine.launch()
    wait_for_process(process, (machine.folder / "halfway").exists, log=lambda: "", every_s=0.01)
    os.killpg(process.pid, signal.SIGKILL)
    process.communicate()
    assert [path.name for path in machine.unpacked()] == [".unpacking"]
    (machine.folder / "bin" / "tar").unlink()
    python = machine.run()["python"]
    assert machine.unpacked() == [Path(python).parents[1]]


def test_a_version_that_has_lost_its_python_is_unpacked_again(machine: Machine) -> None:
    python = machine.run()["python"]
    shutil.rmtree(Path(python).parent)
    assert machine.run()["python"] == python
    assert len(machine.unpacked()) == 1


@pytest.mark.parametrize("damage", ["cut", "changed"])
def test_a_corrupt_download_is_reported_and_leaves_nothing_unpacked(machine: Machine, damage: str) -> None:
    whole = machine.file.read_bytes()
    machine.file.write_bytes(whole[:-1000] + (b"" if damage == "cut" else bytes(1000)))
    assert re.sub(r"\d{4,}", "<bytes>", machine.refusal()) == transcribed()
    assert machine.unpacked() == []


@pytest.mark.parametrize("size", [200, 1000, 4000])
def test_a_download_truncated_inside_the_script_fails(machine: Machine, size: int) -> None:
    machine.file.write_bytes(machine.file.read_bytes()[:size])
    process = machine.launch()
    assert process.communicate(timeout=30)[1]
    assert process.returncode != 0


@contextlib.contextmanager
def cache_on_disk(machine: Machine, size: str) -> Iterator[Path]:
    with mounted(size) as disk:
        machine.cache = disk / "cache"
        machine.env["THAIYYAL_CACHE"] = str(machine.cache)
        yield disk


def remount(disk: Path, options: str) -> None:
    subprocess.run(["mount", "-o", f"remount,{options}", disk], check=True)


def test_a_full_disk_is_reported_and_left_unchanged(machine: Machine) -> None:
    with cache_on_disk(machine, "100k") as disk:
        cause, advice = machine.refusal().splitlines()
        assert (cause.endswith("No space left on device"), advice) == (True, transcribed("1 MB"))
        assert machine.unpacked() == []
        remount(disk, "size=1m")
        machine.run()


def test_a_populated_read_only_cache_works_and_noexec_is_reported(machine: Machine) -> None:
    with cache_on_disk(machine, "1m") as disk:
        remount(disk, "ro")
        cause, advice = machine.refusal().splitlines()
        assert (cause.endswith("Read-only file system"), advice) == (True, transcribed("THAIYYAL_CACHE="))
        remount(disk, "rw,noexec")
        assert machine.refusal() == transcribed("noexec")
        remount(disk, "exec")
        machine.run()
        remount(disk, "ro")
        machine.run()
        remount(disk, "rw,noexec")
        assert machine.refusal() == transcribed("noexec")


@pytest.mark.parametrize("which", ["above", "cache", "version", "packages"])
@pytest.mark.parametrize("fault", ["writable", pytest.param("foreign", marks=as_root)])
def test_nothing_is_run_from_where_another_user_can_write(machine: Machine, which: str, fault: str) -> None:
    tree = Path(machine.run()["python"]).parents[1]
    packages = Path(machine.env["THAIYYAL_PACKAGES"])
    path = {"above": machine.folder, "cache": machine.cache, "version": tree, "packages": packages}[which]
    if fault == "writable":
        path.chmod(0o757)
        assert machine.refusal() == transcribed(machine.portable(path))
    else:
        os.chown(path, NOBODY, -1)
        assert machine.refusal() == transcribed(machine.portable(path))


def test_a_sticky_folder_may_contain_the_cache_but_cannot_be_the_cache(machine: Machine) -> None:
    machine.folder.chmod(0o1777)
    machine.run()
    machine.cache.chmod(0o1777)
    assert machine.refusal() == transcribed()


@as_root
def test_a_parent_of_the_cache_must_not_be_writable_by_a_shared_group(machine: Machine) -> None:
    machine.folder.chmod(0o770)
    machine.run()  # the user's private group
    os.chown(machine.folder, -1, NOBODY)
    assert machine.refusal() == transcribed()


def test_a_cache_symlink_is_resolved_once_so_it_cannot_be_redirected(machine: Machine) -> None:
    machine.cache.mkdir(0o755)
    (machine.folder / "link").symlink_to(machine.cache)
    machine.env["THAIYYAL_CACHE"] = "link"
    assert machine.run()["python"].startswith(str(machine.cache))


@as_root
def test_cache_and_packages_default_to_the_home_or_xdg_folders(machine: Machine) -> None:
    home = machine.folder
    machine.become_nobody(home=str(home))
    found = machine.run()
    assert found["python"].startswith(f"{home}/.cache/thaiyyal-node/")
    assert found["THAIYYAL_PACKAGES"] == f"{home}/.local/share/thaiyyal-node/packages"
    machine.env |= {"XDG_CACHE_HOME": f"{home}/c", "XDG_DATA_HOME": f"{home}/d"}
    found = machine.run()
    assert found["python"].startswith(f"{home}/c/thaiyyal-node/")
    assert found["THAIYYAL_PACKAGES"] == f"{home}/d/thaiyyal-node/packages"


@as_root
def test_without_home_it_tries_getent_and_then_requires_a_cache_setting(machine: Machine) -> None:
    machine.become_nobody(home=None)
    machine.stand_in("getent", f"echo 'nobody:x:1:1::{machine.folder}:/bin/sh'")
    assert machine.run()["python"].startswith(f"{machine.folder}/.cache/")
    machine.stand_in("getent", "exit 2")
    assert machine.refusal() == transcribed("HOME")
    machine.env["THAIYYAL_CACHE"] = str(machine.cache)
    assert machine.run()["THAIYYAL_PACKAGES"] == ""


def test_a_cache_path_that_python_cannot_use_is_reported(machine: Machine) -> None:
    machine.env["THAIYYAL_CACHE"] = "a:b"
    assert machine.refusal() == transcribed("a:b")


@pytest.mark.parametrize(
    ("programs", "said"),
    [
        ({"uname": "echo Linux riscv64"}, transcribed("Linux <machine>", "Linux riscv64")),
        ({"uname": f"echo Darwin {MACHINE}"}, transcribed("Darwin")),
        ({"getconf": "echo glibc 2.27"}, transcribed("glibc 2.28", "glibc 2.27")),
        ({"getconf": "exit 1", "ldd": "echo musl libc >&2"}, transcribed("musl")),
    ],
)
def test_an_unsupported_machine_is_reported(
    machine: Machine, programs: dict[str, str], said: Transcribed
) -> None:
    for name, script in programs.items():
        machine.stand_in(name, script)
    assert machine.refusal() == said


def test_an_archive_with_the_wrong_checksum_stops_the_build(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(executable, "ARCHIVES", tmp_path / "archives")
    (tmp_path / "python.conda").write_bytes(b"other")
    with pytest.raises(executable.BuildFailed, check=transcribed("SHA-256")):
        executable.fetch((tmp_path / "python.conda").as_uri(), "0" * 64)
    assert not (tmp_path / "archives").exists()


@pytest.mark.parametrize("name", ["x86_64", "aarch64"])
def test_python_is_locked_to_conda_forge(name: str) -> None:
    lock = executable.locked(name)
    assert all(url.startswith("https://conda.anaconda.org/conda-forge/") for url in lock)
    assert {len(sha256) for sha256 in lock.values()} == {64}
    assert any(f"/python-{executable.PYTHON}." in url for url in lock)
