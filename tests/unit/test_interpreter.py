"""Tests which Python interpreter `make` selects, and which builds count as slow."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from node.system.interpreter import is_fast

ROOT = Path(__file__).parents[2]
# The environment without the variables set by the `make` that runs the tests.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("MAKE", "PYTHON"))}


@pytest.mark.parametrize(
    ("configured", "prefix", "debug", "fast"),
    [
        ("'--prefix=/root/.pyenv/versions/3.15.1' '--enable-shared'", "/root/.pyenv/versions/3.15.1", False, False),
        ("'--enable-shared' '--prefix=/usr' '--with-computed-gotos'", "/usr", False, True),  # Debian
        ("'--enable-loadable-sqlite-extensions' '--enable-optimizations' '--with-lto'", "/usr/local", False, True),
        ("", "/usr/local", False, False),
        ("'--enable-optimizations' '--with-pydebug'", "/opt/python", True, False),
    ],
)  # fmt: skip
def test_a_python_that_was_compiled_without_optimisation_is_slow(
    configured: str, prefix: str, debug: bool, fast: bool
) -> None:
    assert is_fast(configured, prefix, debug=debug) is fast


@pytest.mark.parametrize(
    ("pythons", "asked", "taken"),
    [
        ({"python3.15": "1 /slow/3.15", "python3": "0 /good/3"}, "", "/good/3"),
        ({"python3.15": "0 /good/3.15", "python3": "0 /good/3"}, "", "/good/3.15"),
        ({"python3.15": "1 /slow/3.15", "python3": "2 /no/venv"}, "", "/slow/3.15"),
        ({"python3.15": "0 /good/3.15"}, "/mine", "/mine"),
        ({"python3": ""}, "", ""),
    ],
)  # fmt: skip
def test_make_takes_the_first_python_that_is_fast_unless_one_is_named(
    tmp_path: Path, pythons: dict[str, str], asked: str, taken: str
) -> None:
    for name in ("make", "sort", "head", "cut"):
        found = shutil.which(name)
        if found is None:
            pytest.skip(f"{name} is not installed")
        (tmp_path / name).symlink_to(found)
    for name, answer in pythons.items():  # what node/system/interpreter.py prints
        (tmp_path / name).write_text(f"#!/bin/sh\necho '{answer}'\n" if answer else "#!/bin/sh\nexit 1\n")
        (tmp_path / name).chmod(0o755)
    target = f"{tmp_path}/venv/bin/python"
    command = ["make", "-n", f"VENV={tmp_path}/venv", *([f"PYTHON={asked}"] if asked else []), target]
    done = subprocess.run(
        command, cwd=ROOT, env={**ENVIRONMENT, "PATH": str(tmp_path)}, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith(f'if [ -z "{taken}" ]')


def test_a_failed_virtualenv_is_recreated_on_the_next_run(tmp_path: Path) -> None:
    """This happens on Debian without python3-venv, which leaves an incomplete folder."""
    if shutil.which("make") is None:
        pytest.skip("make is not installed")
    python, target = tmp_path / "python", tmp_path / "venv" / "bin" / "python"
    command = ["make", f"VENV={tmp_path}/venv", f"PYTHON={python}", str(target)]
    half = 'for folder; do :; done; mkdir -p "$folder/bin" && touch "$folder/bin/python"'
    for status, hint in ((1, "apt-get install python3-venv"), (0, "")):
        python.write_text(f'#!/bin/sh\n[ "$1" = --version ] || {{ {half}; exit {status}; }}\n')
        python.chmod(0o755)
        done = subprocess.run(command, cwd=ROOT, env=ENVIRONMENT, capture_output=True, text=True)
        assert (done.returncode == 0, target.exists()) == (status == 0, status == 0), done.stderr
        assert "making" in done.stdout
        assert hint in done.stdout


def test_a_virtualenv_whose_python_is_missing_is_recreated(tmp_path: Path) -> None:
    """This happens after a system upgrade. The installed packages belong to the old interpreter."""
    if shutil.which("make") is None:
        pytest.skip("make is not installed")
    venv = tmp_path / "venv"
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", venv], check=True)
    (venv / ".ready-to-run").touch()
    for link in (venv / "bin").glob("python*"):
        link.unlink()
        link.symlink_to(tmp_path / "gone")
    quick = tmp_path / "python"  # skips pip, which is slow to install
    quick.write_text(f'#!/bin/sh\nshift 2; exec {sys.executable} -m venv --without-pip "$@"\n')
    quick.chmod(0o755)
    command = ["make", f"VENV={venv}", f"PYTHON={quick}", f"{venv}/bin/python"]
    done = subprocess.run(command, cwd=ROOT, env=ENVIRONMENT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert subprocess.run([venv / "bin" / "python", "-c", ""]).returncode == 0
    assert not (venv / ".ready-to-run").exists()


@pytest.mark.parametrize("stamp", [".ready-to-run", ".ready-to-test"])
def test_a_virtualenv_of_an_older_python_is_refused_with_the_command_that_removes_it(
    tmp_path: Path, stamp: str
) -> None:
    python = tmp_path / "bin" / "python"
    python.parent.mkdir()
    python.write_text('#!/bin/sh\n[ "$1" != --version ] || echo Python 3.11.2\n')
    python.chmod(0o755)
    command = ["make", f"VENV={tmp_path}", f"{tmp_path}/{stamp}"]
    done = subprocess.run(command, cwd=ROOT, env=ENVIRONMENT, capture_output=True, text=True)
    assert (done.returncode, "3.11.2" in done.stdout, f"rm -r {tmp_path}" in done.stdout) == (2, True, True)
