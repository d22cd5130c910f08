"""Runs pytest in a subprocess, to test how the plugin is loaded."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

TESTS = """
import itertools, sys

def test_the_engine_is_not_imported():
    assert not {"cli", "node", "thaiyyal"} & sys.modules.keys()

def test_an_unstable_function(workflows):
    from thaiyyal import workflow
    numbers = itertools.count(1)

    @workflow
    async def unstable(ctx):
        await ctx.sleep(next(numbers))

    workflows.run(unstable)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "summary"), [([], "2 passed"), (["--replay-workflows"], "1 failed, 1 passed")]
)
def test_the_installed_plugin_loads_lazily_and_has_the_replay_option(tmp_path, options, summary):
    (tmp_path / "test_a.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:schemathesis", *options]
    output = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True).stdout
    assert re.search(rf"^{summary} in", output, re.MULTILINE), output
    assert ("test_a.py:13: the function is not deterministic" in output) == bool(options)


@pytest.mark.slow
def test_the_tests_of_a_new_project_pass_and_find_its_workflows_by_id(tmp_path):
    def run(program, *arguments, cwd):
        command = [Path(sys.executable).with_name(program), *arguments]
        return subprocess.run(command, cwd=cwd, capture_output=True, text=True).stdout

    run("thaiyyal-node", "init", "shop", cwd=tmp_path)
    output = run("pytest", "-q", cwd=tmp_path / "shop")
    assert "\n5 passed in" in output, output
    (tmp_path / "shop/test_by_id.py").write_text(
        "def test(workflows):\n    assert workflows.run('shop-fulfilment', prices=[1]) == 'lost'\n"
    )
    output = run("pytest", "-q", "shop/test_by_id.py", cwd=tmp_path)
    assert "\n1 passed in" in output, output
