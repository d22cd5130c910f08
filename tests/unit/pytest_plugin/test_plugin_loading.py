"""Runs pytest in a subprocess, to test how the plugin is loaded."""

import re
import subprocess
import sys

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
