"""Scenarios for the resource limits of one runner.

Small programs replace the runner, because they start quickly even in an emulated machine. Running this module with
`python -m` runs `ANYWHERE` and `WITH_CGROUPS`. Do that only in the virtual machine.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from node.language.messages import ResourceSize
from node.worker.resource_limits.cgroups import NODES, SLOTS, STEPS, CgroupManager, CgroupsUnavailable
from node.worker.resource_limits.limiter import MeasuredRunnerUsage, ResourceLimiter
from node.worker.settings import WorkerSettings
from node.worker.supervision.child_process import LaunchSpec
from tests.waiting import eventually

MIB = 1024 * 1024
DELEGATED_CGROUP = Path("/sys/fs/cgroup/given")
_FILL = """import mmap, os, sys, time
def fill(mib): return mmap.mmap(-1, mib << 20, flags=mmap.MAP_PRIVATE | mmap.MAP_POPULATE)
"""


class Program:
    """A process limited to `mib` MiB. It runs a shell command, or Python `code` that can call `fill(mib)`."""

    def __init__(
        self, holding: ResourceLimiter, mib: int, code: str = "", *, shell: str = "", millicpu: int = 1000
    ) -> None:
        self._holding = holding
        self.hold = holding.reserve(ResourceSize(millicpu, mib * MIB))
        python = [sys.executable, "-I", "-S", "-c", _FILL + code]
        launch = self.hold.wrap_launch(
            LaunchSpec([shutil.which("sh") or "sh", "-c", shell] if shell else python)
        )
        self.keeper = subprocess.Popen(
            launch.command,
            pass_fds=launch.descriptors,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )

    def line(self) -> str:
        assert self.keeper.stdout is not None
        return self.keeper.stdout.readline().strip()

    def end(self) -> MeasuredRunnerUsage:
        """Close the program's input, wait for all its processes to exit, and return their measured usage."""
        with self.keeper:
            pass
        measured = eventually(lambda: self.hold.end(self.keeper.pid))
        self._holding.release(self.hold)
        return measured


def detached_children_count_and_die_together_while_a_neighbour_survives(holding: ResourceLimiter) -> None:
    neighbour = Program(holding, 64, "a = fill(30); print('has', flush=True); input(); print('lives')")
    assert neighbour.line() == "has"
    greedy = Program(
        holding,
        64,
        "if not os.fork():\n"
        "    os.setsid()\n"
        "    if os.fork(): os._exit(0)\n"
        "    print(os.getpid(), flush=True)\n"
        "a = fill(40); time.sleep(20)",
    )
    child = int(greedy.line())
    measured = greedy.end()
    assert (measured.is_exceeded, greedy.keeper.returncode) == (True, -signal.SIGKILL), measured
    assert 60 * MIB < measured.peak_bytes < 110 * MIB, measured
    assert not _lives(child)
    assert neighbour.keeper.stdin is not None
    print(file=neighbour.keeper.stdin, flush=True)
    assert neighbour.line() == "lives"
    measured = neighbour.end()
    assert not measured.is_exceeded
    assert 30 * MIB < measured.peak_bytes < 50 * MIB, measured
    assert measured.cpu_us > 0


def memory_shared_by_forks_counts_once(holding: ResourceLimiter) -> None:
    forks = Program(holding, 64, "a = fill(40); os.fork(); os.fork(); time.sleep(0.5)")
    measured = forks.end()
    assert (measured.is_exceeded, forks.keeper.returncode) == (False, 0), measured


def no_process_survives_a_killed_supervisor(holding: ResourceLimiter) -> None:
    program = Program(holding, 64, shell="sleep 60 & echo $!; wait")
    child = int(program.line())
    program.keeper.kill()
    assert not program.end().is_exceeded
    assert not _lives(child)


def cpu_and_processes_are_limited_and_slots_have_the_lowest_weight(holding: ResourceLimiter) -> None:
    busy = Program(holding, 64, shell="echo began; while :; do :; done", millicpu=100)
    busy.line()
    busy.hold.apply_cpu_limit()
    (group,) = _groups_of_steps()
    eventually(lambda: int((group / "cpu.stat").read_text().split("nr_throttled")[1].split()[0]) > 2)
    assert (group / "cpu.max").read_text() == "10000 100000\n"
    assert (group / "memory.swap.max").read_text() == "0\n"
    busy.keeper.terminate()
    busy.end()

    many = Program(holding, 64, shell="for i in $(seq 40); do sleep 60 & done 2>&-; echo all")
    assert many.line() == ""
    many.end()
    assert not _groups_of_steps()

    assert holding.groups is not None
    # The runner is a child of the started process.
    like_a_sandbox = ["sh", "-c", "sh -c 'echo $$; read line'; :"]
    with subprocess.Popen(like_a_sandbox, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as slot:
        assert slot.stdout is not None
        runner = int(slot.stdout.readline())
        holding.groups.deprioritize([slot.pid])
        assert set(map(int, (DELEGATED_CGROUP / SLOTS / "cgroup.procs").read_text().split())) == {
            slot.pid,
            runner,
        }
    weights = [int((DELEGATED_CGROUP / name / "cpu.weight").read_text()) for name in (SLOTS, STEPS, NODES)]
    assert weights == sorted(set(weights))


def a_process_killed_within_its_limit_is_not_blamed(holding: ResourceLimiter) -> None:
    (DELEGATED_CGROUP / STEPS / "memory.max").write_text(str(24 * MIB))
    measured = Program(holding, 64, "a = fill(40)").end()
    (DELEGATED_CGROUP / STEPS / "memory.max").write_text("max")
    assert (measured.is_exceeded, measured.is_victim) == (False, True), measured


def a_new_node_removes_only_the_cgroups_of_dead_nodes(
    holding: ResourceLimiter,
) -> None:
    living = Program(holding, 64, shell="echo began; cat")
    living.line()
    kept = _groups_of_steps()
    left = DELEGATED_CGROUP / STEPS / "1-99999999-0"
    left.mkdir()
    with subprocess.Popen(["sleep", "60"]) as stray:
        (left / "cgroup.procs").write_text(str(stray.pid))
        CgroupManager()
        assert stray.wait() == -signal.SIGKILL
    assert _groups_of_steps() == kept
    living.end()
    assert living.keeper.returncode == 0


def a_shared_cgroup_that_was_not_delegated_is_left_unchanged(holding: ResourceLimiter) -> None:
    shared = DELEGATED_CGROUP / "terminal"
    shared.mkdir()
    for pid in (os.getpid(), os.getppid()):
        (shared / "cgroup.procs").write_text(str(pid))
    refusal = None
    try:
        CgroupManager()
    except CgroupsUnavailable as error:
        refusal = error
    # The group is writable and has all controllers, so only its ownership can cause a refusal without an OSError.
    assert refusal is not None
    assert refusal.__context__ is None, refusal
    assert not [each for each in shared.iterdir() if each.is_dir()]
    for pid in (os.getpid(), os.getppid()):
        (DELEGATED_CGROUP / NODES / "cgroup.procs").write_text(str(pid))


ANYWHERE = (
    detached_children_count_and_die_together_while_a_neighbour_survives,
    memory_shared_by_forks_counts_once,
    no_process_survives_a_killed_supervisor,
)
WITH_CGROUPS = (
    cpu_and_processes_are_limited_and_slots_have_the_lowest_weight,
    a_process_killed_within_its_limit_is_not_blamed,
    a_new_node_removes_only_the_cgroups_of_dead_nodes,
    a_shared_cgroup_that_was_not_delegated_is_left_unchanged,
)


def _groups_of_steps() -> list[Path]:
    return [each for each in (DELEGATED_CGROUP / STEPS).iterdir() if each.is_dir()]


def _lives(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def main() -> None:
    assert Path("/proc/self/cgroup").read_text() == "0::/given\n", "this is not the virtual machine"
    holding = ResourceLimiter(WorkerSettings(held_processes_max=16), 1)
    assert holding.offer.why_watched == ""
    for scene in (*ANYWHERE, *WITH_CGROUPS):
        scene(holding)
        print("passed:", scene.__name__, flush=True)


if __name__ == "__main__":
    main()
