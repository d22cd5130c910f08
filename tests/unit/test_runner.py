"""Tests the test runner: the assignment of files, reruns, CPU budgets and the rotation of shards in CI."""

import os
import re
import subprocess
import sys
from collections import Counter

import pytest

from tests import seeds
from tests.__main__ import summarize
from tests.runner import budget, cpu_time, rotation, suites
from tests.runner.execution import RESULTS, Result, Runner
from tests.runner.suites import ROOT, Suite

SAMPLE_TESTS = """
from pathlib import Path
import pytest
from tests.seeds import fresh_seed

def is_first(name, text=""):
    return not Path(name).exists() and Path(name).write_text(text) >= 0

@pytest.mark.xdist_group("needs the xdist plugin in the rerun")
def test_flaky(tmp_path):
    (tmp_path / "node.log").write_text("lease lost")
    assert not is_first("flaky")

def test_fails_with_its_first_seed():
    is_first("seed", seed := str(fresh_seed()))
    assert seed != Path("seed").read_text()

def test_fails_and_is_then_skipped():
    assert not is_first("skipped")
    pytest.skip("gone")

@pytest.mark.hypothesis
def test_property():
    assert not is_first("property")

def test_skipped():
    pytest.skip("no server")

def test_passes():
    pass
"""


@pytest.fixture
def runner(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv(
        "PYTEST_ADDOPTS", f"-p xdist --strict-markers -o markers=hypothesis --basetemp={tmp_path}/temporary"
    )
    monkeypatch.delenv(seeds.VARIABLE, raising=False)
    return Runner(tmp_path)


@pytest.fixture(scope="module")
def known():
    return suites.load()


def test_a_failed_test_is_rerun_once_and_its_first_logs_are_saved(runner, tmp_path):
    (tmp_path / "test_a.py").write_text(SAMPLE_TESTS)
    suite = Suite("sample", "tier", "", selection=["test_a.py"], cpu_budget_s=0.001)
    result = runner.run(suite)
    *failed, overrun = result.failures
    assert failed == [
        "test_a.py::test_fails_and_is_then_skipped",
        "test_a.py::test_fails_with_its_first_seed",
        "test_a.py::test_property",
    ]
    assert result.flaky == runner.flaky_before(suite) == ["test_a.py::test_flaky"]
    assert (result.passed, result.skipped) == (2, {"no server": 1})
    assert "test_a.py" in overrun
    [saved] = (tmp_path / RESULTS / "sample").glob("test_flaky-*")
    assert "AssertionError" in (saved / "call.txt").read_text()
    assert [log.read_text() for log in saved.glob("*node.log")] == ["lease lost"]


@pytest.mark.parametrize(
    "text",
    ["import missing", "import pytest\ndef test_a(): pytest.skip()", "import os\ndef test_a(): os._exit(0)"],
)
def test_a_suite_fails_if_its_tests_cannot_run(runner, tmp_path, text):
    (tmp_path / "test_a.py").write_text(text)
    assert runner.run(Suite("sample", "tier", "", selection=["test_a.py"], workers=1)).failures


def test_a_suite_is_cut_short_at_its_deadline(runner, tmp_path):
    (tmp_path / "test_a.py").write_text("def test_a(): assert False")
    suite = Suite("sample", "shard", "", selection=["test_a.py"], commands=["python -c 1/0"], workers=1)
    result = runner.run(suite, deadline=0)
    assert (result.is_cut_short, result.failures) == (True, [])


def test_the_parts_of_a_shard_run_each_test_once(runner, tmp_path):
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/suites.toml").write_text(
        'shard.long = {about = "", files = ["*"], parts = 2, workers = 1}'
    )
    (tmp_path / "tests/test_a.py").write_text(
        "".join(f"def test_{name}(): print('{name}', file=open('ran', 'a'))\n" for name in "abc")
    )
    results = [runner.run(part) for part in suites.load(tmp_path).values()]
    assert [(result.name, result.passed) for result in results] == [("long-1", 2), ("long-2", 1)]
    assert (tmp_path / "ran").read_text().split() == ["a", "c", "b"]


def test_a_suite_fails_if_one_of_its_commands_fails(runner):
    [failure] = runner.run(Suite("sample", "tier", "", commands=["python -c 1/0", "python -c 1"])).failures
    assert "1/0" in failure


@pytest.mark.parametrize(("before", "status"), [([], 0), (["d"], 1)])
def test_more_than_three_flaky_tests_fail_the_run(before, status):
    assert summarize([Result("one", flaky=["a", "b"]), Result("two", flaky=["c"])], before) == status


def test_the_cpu_time_of_a_child_counts_while_it_runs_and_after_it_has_ended():
    busy = "import time\nwhile time.process_time() < 0.3: pass\nprint(flush=True); input()"
    before_s = cpu_time.total_s()
    with subprocess.Popen(
        [sys.executable, "-c", busy], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as child:
        child.stdout.readline()
        while_running_s = cpu_time.total_s()
        child.communicate(b"\n")
    assert min(while_running_s, cpu_time.total_s()) - before_s > 0.25


def test_an_overrun_names_the_files_that_grew():
    before, now = {"large.py": 50, "grown.py": 1}, {"large.py": 50, "new.py": 3, "grown.py": 7}
    assert budget.overrun(now, budget_s=60, before=before) is None
    assert re.findall(r"\w+\.py", budget.overrun(now, budget_s=59, before=before)) == ["grown.py", "new.py"]


@pytest.mark.parametrize(
    ("now", "total_s"),
    [
        pytest.param({"a": 20, "b": 4, "c": 6}, 15, id="a slower machine"),
        pytest.param({"a": 60, "b": 4, "c": 6, "new": 8}, 39, id="growth on a slower machine"),
        pytest.param({"a": 50, "b": 10, "c": 15}, 30, id="all files are five times as slow"),
        pytest.param({"a": 5, "b": 1, "c": 1.5}, 7.5, id="a faster machine"),
        pytest.param({"a": 20, "tiny": 1, "new": 2}, 23, id="too few samples"),
    ],
)
def test_calibration_removes_the_effect_of_the_machine_but_not_the_growth_of_a_file(now, total_s):
    before = {"a": 10, "b": 2, "c": 3, "tiny": 0.1}
    assert sum(budget.calibrated(now, before=before).values()) == total_s


def chosen(shards, *, seconds, commit_count=0, changed=()):
    ran = []
    for shard in rotation.choose(
        shards,
        changed=changed,
        commit_count=commit_count,
        seconds_left=lambda: seconds - sum(each.seconds for each in ran),
    ):
        ran.append(shard)
    return [shard.name for shard in ran]


def test_changed_shards_run_first_and_leave_time_for_the_rotation():
    shards = [Suite(name, "shard", "", watches=[f"{name}/*"], seconds=100) for name in "abcde"]
    assert chosen(shards, seconds=350, commit_count=9) == ["e", "a", "b"]
    assert chosen(shards, seconds=350, changed=["d/x.py"]) == ["d", "a", "b"]
    assert chosen(shards, seconds=350, changed=["c/x.py", "d/x.py", "e/x.py"]) == ["c", "d", "a"]
    assert chosen(shards, seconds=99) == []


def test_the_rotation_reaches_every_shard_in_the_time_that_ci_has_left(known):
    shards = [suite for suite in known.values() if suite.kind == "shard"]
    for count, shard in enumerate(shards):
        assert 0 < shard.seconds <= 600
        assert shard.name in chosen(shards, seconds=15 * 60, commit_count=count, changed=["raft/core.py"])


def test_changed_files_come_from_the_branch_or_from_recent_commits(tmp_path):
    def git(*arguments, hour=0):
        environment = {
            **os.environ,
            "GIT_COMMITTER_DATE": f"2026-01-01T{hour:02}:00:00Z",
            "GIT_CONFIG_GLOBAL": os.devnull,
        }
        identity = ["-c", "user.name=a", "-c", "user.email=a@example.org"]
        subprocess.run(["git", *identity, *arguments], cwd=tmp_path, env=environment, check=True)

    git("init")
    for name, hour in (("old", 1), ("recent", 8), ("tip", 9)):
        (tmp_path / name).touch()
        git("add", name)
        git("commit", "-m", name, hour=hour)
    assert (rotation.changed_files(tmp_path), rotation.commit_count(tmp_path)) == (["recent", "tip"], 3)
    git("update-ref", "refs/remotes/origin/main", "HEAD~")
    assert rotation.changed_files(tmp_path) == ["tip"]


@pytest.mark.parametrize(
    ("file", "text"), [("test_stray.py", ""), ("test_fast.py", "@pytest.mark" + ".slow")]
)
def test_a_test_that_no_suite_would_run_is_an_error(tmp_path, file, text):
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/suites.toml").write_text('tier.unit = {about = "", files = ["test_fast.py"]}')
    (tmp_path / "tests" / file).write_text(text)
    with pytest.raises(ValueError, match=file):
        suites.load(tmp_path)


def test_no_file_is_in_two_shards(known):
    shards = [suite for suite in known.values() if suite.kind == "shard" and not suite.coverage_of]
    counts = Counter(file for shard in shards if shard.part == 1 for file in shard.selection)
    assert [file for file, count in counts.items() if count > 1] == []


def test_every_file_with_an_endurance_version_is_in_an_endurance_run(known):
    run = {
        test.partition("::")[0]
        for suite in known.values()
        if suite.kind == "endurance"
        for test in suite.selection
    }
    assert {
        file for file in suites.all_test_files() if "endurance".upper() in (ROOT / file).read_text()
    } <= run


def test_the_suites_name_only_tests_sources_and_programs_that_exist(known):
    recipes = " ".join(
        re.findall(r"^  ([\w. |-]+)\) ", (ROOT / "tests/runner/install.sh").read_text(), re.M)
    ).split()
    for suite in known.values():
        assert set(suite.needs) <= set(recipes)
        for pattern in (*suite.files, *suite.extends):
            assert any(suites.matches(file, [f"tests/{pattern}"]) for file in suite.selection), (
                suite.name,
                pattern,
            )
        for pattern in suite.watches:
            assert any(ROOT.glob(pattern)), (suite.name, pattern)
        for file, _, test in (each.partition("::") for each in suite.repeats):
            path = ROOT / "tests" / file
            assert f"def {test.partition('[')[0]}(" in path.read_text() if test else path.exists(), file
