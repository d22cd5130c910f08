"""What the limits of one runner do, with small programs in its place: they start fast in an emulated machine too.

`python -m tests.held.below_a_keeper` runs ANYWHERE and WITH_A_KERNEL, and must only run in the virtual machine.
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
GIVEN = Path("/sys/fs/cgroup/given")
_FILL = """import mmap, os, sys, time
def fill(mib): return mmap.mmap(-1, mib << 20, flags=mmap.MAP_PRIVATE | mmap.MAP_POPULATE)
"""


class Program:
    """Python's `code` with `fill(mib)`, or a line for the shell, held to so many MiB."""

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
        """Its input ends; when all its processes have too."""
        with self.keeper:
            pass
        measured = eventually(lambda: self.hold.end(self.keeper.pid))
        self._holding.release(self.hold)
        return measured


def children_that_detach_count_and_all_end_together_but_not_their_neighbour(holding: ResourceLimiter) -> None:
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


def what_forked_processes_share_counts_once(holding: ResourceLimiter) -> None:
    forks = Program(holding, 64, "a = fill(40); os.fork(); os.fork(); time.sleep(0.5)")
    measured = forks.end()
    assert (measured.is_exceeded, forks.keeper.returncode) == (False, 0), measured


def nothing_is_left_when_the_keeper_itself_is_killed(holding: ResourceLimiter) -> None:
    program = Program(holding, 64, shell="sleep 60 & echo $!; wait")
    child = int(program.line())
    program.keeper.kill()
    assert not program.end().is_exceeded
    assert not _lives(child)


def processors_and_processes_are_bounded_and_slots_come_last(holding: ResourceLimiter) -> None:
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
    as_walled = ["sh", "-c", "sh -c 'echo $$; read line'; :"]  # the runner is a child of what was started
    with subprocess.Popen(as_walled, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as slot:
        assert slot.stdout is not None
        runner = int(slot.stdout.readline())
        holding.groups.deprioritize([slot.pid])
        assert set(map(int, (GIVEN / SLOTS / "cgroup.procs").read_text().split())) == {slot.pid, runner}
    weights = [int((GIVEN / name / "cpu.weight").read_text()) for name in (SLOTS, STEPS, NODES)]
    assert weights == sorted(set(weights))


def who_is_killed_within_its_size_is_not_blamed(holding: ResourceLimiter) -> None:
    (GIVEN / STEPS / "memory.max").write_text(str(24 * MIB))
    measured = Program(holding, 64, "a = fill(40)").end()
    (GIVEN / STEPS / "memory.max").write_text("max")
    assert (measured.is_exceeded, measured.is_victim) == (False, True), measured


def another_node_in_the_group_removes_what_a_dead_one_has_left_and_nothing_else(
    holding: ResourceLimiter,
) -> None:
    living = Program(holding, 64, shell="echo began; cat")
    living.line()
    kept = _groups_of_steps()
    left = GIVEN / STEPS / "1-99999999-0"
    left.mkdir()
    with subprocess.Popen(["sleep", "60"]) as stray:
        (left / "cgroup.procs").write_text(str(stray.pid))
        CgroupManager()
        assert stray.wait() == -signal.SIGKILL
    assert _groups_of_steps() == kept
    living.end()
    assert living.keeper.returncode == 0


def a_group_that_it_shares_and_was_not_given_is_left_as_it_is(holding: ResourceLimiter) -> None:
    shared = GIVEN / "terminal"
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
        (GIVEN / NODES / "cgroup.procs").write_text(str(pid))


ANYWHERE = (
    children_that_detach_count_and_all_end_together_but_not_their_neighbour,
    what_forked_processes_share_counts_once,
    nothing_is_left_when_the_keeper_itself_is_killed,
)
WITH_A_KERNEL = (
    processors_and_processes_are_bounded_and_slots_come_last,
    who_is_killed_within_its_size_is_not_blamed,
    another_node_in_the_group_removes_what_a_dead_one_has_left_and_nothing_else,
    a_group_that_it_shares_and_was_not_given_is_left_as_it_is,
)


def _groups_of_steps() -> list[Path]:
    return [each for each in (GIVEN / STEPS).iterdir() if each.is_dir()]


def _lives(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def main() -> None:
    assert Path("/proc/self/cgroup").read_text() == "0::/given\n", "this is not the virtual machine"
    holding = ResourceLimiter(WorkerSettings(held_processes_max=16), 1)
    assert holding.offer.why_watched == ""
    for scene in (*ANYWHERE, *WITH_A_KERNEL):
        scene(holding)
        print("passed:", scene.__name__, flush=True)


if __name__ == "__main__":
    main()
