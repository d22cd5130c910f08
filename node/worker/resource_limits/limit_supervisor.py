"""The parent process of a runner with resource limits.

    python -I -S limit_supervisor.py PARENT REPORT GROUP MEMORY PROCESSORS COMMAND…

It starts COMMAND in the cgroup GROUP. If GROUP is empty, it pins COMMAND to PROCESSORS (`0,1`) instead, and checks that
all of its processes together stay within MEMORY bytes. As a subreaper, it adopts descendants that detach. It kills them
all when COMMAND exits, on SIGTERM, and when PARENT dies, so none of them outlives it.

It exits with the status of COMMAND. Before that, it writes three numbers to the descriptor REPORT: the CPU time in µs,
the peak memory in bytes, and 1 if the memory limit was exceeded.

Every step with `resources` waits for this script to start. It is therefore run by path, imports little of the standard
library, and imports nothing from this project.
"""

import ctypes
import os
import resource
import signal
import sys
import time

SAMPLE_INTERVAL_S = 0.1
_PSS_TIME_DIVISOR = 10  # Spend at most 1/N of the time on measuring shared memory.
_PR_SET_PDEATHSIG, _PR_SET_CHILD_SUBREAPER = 1, 36
_AWAITED = {signal.SIGCHLD, signal.SIGTERM}
_RSS_FIELDS = (b"RssAnon:", b"RssShmem:", b"VmSwap:")
_PSS_FIELDS = (b"Pss_Anon:", b"Pss_Shmem:", b"SwapPss:")


class MemorySampler:
    """Tracks the peak memory of a set of processes. File-backed pages can be evicted, and do not count."""

    def __init__(self, bytes_max: int) -> None:
        self.peak = self.file_backed_bytes = 0
        self._bytes_max = bytes_max
        self._known: set[int] = set()
        self._shared = 0  # bytes that the RSS sum counted repeatedly, when last measured
        self._next_pss_at = 0.0

    @property
    def is_exceeded(self) -> bool:
        """Whether any sample so far was over the limit."""
        return self.peak > self._bytes_max

    def sample(self, pids: list[int]) -> None:
        """Take a sample. A process counts from its second one, because before `exec` it shows its parent's memory."""
        own = {}
        for pid in self._known.intersection(pids):
            status = read(f"/proc/{pid}/status")
            own[pid] = (
                _bytes_in(status, _RSS_FIELDS)
                if _RSS_FIELDS[0] in status
                else _bytes_in(status, (b"VmRSS:",))
            )
            self.file_backed_bytes = max(self.file_backed_bytes, _bytes_in(status, (b"RssFile:",)))
        self._known = set(pids)
        total, started = sum(own.values()), time.monotonic()
        if len(own) == 1 or total <= self.peak:
            self.peak = max(self.peak, total)
        elif started >= self._next_pss_at or total - self._shared > self._bytes_max:
            exact = _proportional_total(own)
            # Measure again: if a process exited during the scan, its share was counted twice.
            if exact > self._bytes_max:
                exact = _proportional_total(own)
            self.peak, self._shared = max(self.peak, exact), total - exact
            self._next_pss_at = started + (time.monotonic() - started) * _PSS_TIME_DIVISOR


def _proportional_total(own: dict[int, int]) -> int:
    """Sum the memory, counting pages that forked processes share only once. Costs about 10 ms per GiB."""
    total = 0
    for pid, fallback in own.items():
        if _PSS_FIELDS[0] in (shares := read(f"/proc/{pid}/smaps_rollup")):
            total += _bytes_in(shares, _PSS_FIELDS)
        elif shares:
            total += _bytes_in(shares, (b"Pss:",))
        # The process is alive, but its smaps are unreadable.
        elif _bytes_in(read(f"/proc/{pid}/status"), (b"VmRSS:",)):
            total += fallback
    return total


def _bytes_in(text: bytes, names: tuple[bytes, ...]) -> int:
    return 1024 * sum(int(line.split()[1]) for line in text.split(b"\n") if line.startswith(names))


def read(path: str) -> bytes:
    """Read a /proc file, or return empty bytes if the process is gone."""
    try:
        with open(path, "rb", buffering=0) as file:
            return file.readall()
    except OSError:
        return b""


def descendants(of: int = 0) -> list[int]:
    """Return the descendants of process `of` (0 for this one), with parents before their children."""
    me = os.getpid()
    by_parent = None if os.path.exists(f"/proc/{me}/task/{me}/children") else processes_by(1)
    found, seen = [of or me], {of or me}
    for pid in found:
        children = set(_children_of(pid) if by_parent is None else by_parent.get(pid, ())) - seen
        seen |= children
        found += children
    return found[1:]


def _children_of(pid: int) -> list[int]:
    try:
        threads = os.listdir(f"/proc/{pid}/task")
    except OSError:
        return []
    return [int(child) for each in threads for child in read(f"/proc/{pid}/task/{each}/children").split()]


def processes_by(field: int) -> dict[int, list[int]]:
    """Group live processes by a `stat` field, counted after the name: 1 is the parent, 3 the session."""
    found: dict[int, list[int]] = {}
    for name in filter(str.isdigit, os.listdir("/proc")):
        fields = read(f"/proc/{name}/stat").rpartition(b")")[2].split()
        if fields and (fields[0] != b"Z" or fields[17] != b"1"):  # its first thread may end before the others
            found.setdefault(int(fields[field]), []).append(int(name))
    return found


def kill(pids: list[int]) -> None:
    """Send SIGKILL to the processes that still exist. A negative ID is a process group."""
    for pid in pids:
        try:
            os.kill(pid, signal.SIGKILL)
        except ProcessLookupError, PermissionError:
            continue


def main() -> None:
    """Run and supervise COMMAND. If it cannot start, print why to standard error and exit with status 1."""
    parent, report, group, memory, processors, *command = sys.argv[1:]
    signal.pthread_sigmask(signal.SIG_BLOCK, _AWAITED)
    libc = ctypes.CDLL(None, use_errno=True)
    libc.prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    libc.prctl(_PR_SET_PDEATHSIG, int(signal.SIGTERM), 0, 0, 0)
    if os.getppid() != int(parent):
        sys.exit(1)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    os.set_inheritable(int(report), False)
    runner = os.fork()
    if not runner:
        _exec_runner(command, group, processors)
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        if descriptor > 2 and descriptor != int(report):
            os.closerange(descriptor, descriptor + 1)
    sampler = None if group else MemorySampler(int(memory))
    _wait(runner, sampler)
    cpu_s = 0.0 if sampler is None else _cpu_s_of_all()
    status = _kill_all(runner)
    if group and os.getppid() != int(parent):
        os.rmdir(group)
        return
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    # covers peaks between samples
    peak = 0 if sampler is None else max(sampler.peak, used.ru_maxrss * 1024 - sampler.file_backed_bytes)
    cpu_us = max(used.ru_utime + used.ru_stime, cpu_s) * 1e6
    os.write(int(report), b"%d %d %d" % (cpu_us, peak, sampler is not None and sampler.is_exceeded))
    _exit_with(status)


def _exec_runner(command: list[str], group: str, processors: str) -> None:
    try:
        os.setpgid(0, 0)  # Signals that a step sends to its process group must not reach the supervisor.
        if group:
            with open(f"{group}/cgroup.procs", "wb", buffering=0) as members:
                members.write(b"0")
        elif allowed := os.sched_getaffinity(0).intersection(map(int, processors.split(","))):
            os.sched_setaffinity(0, allowed)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _AWAITED)
        os.execv(command[0], command)  # noqa: S606 - the node's own command
    except OSError as error:
        os.write(2, f"its limits cannot be set: {error}\n".encode())
    os._exit(1)


def _wait(runner: int, sampler: MemorySampler | None) -> None:
    """Wait until the runner exits, SIGTERM arrives, or the memory limit is exceeded.

    The runner is not reaped, so that its ID still names its process group.
    """
    sample_at = 0.0
    while True:
        left_s = 3600.0 if sampler is None else max(sample_at - time.monotonic(), 0.0)
        received = signal.sigtimedwait(_AWAITED, left_s)
        if received is not None and received.si_signo == signal.SIGTERM:
            return
        while dead := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            if dead.si_pid == runner:
                return
            os.waitpid(dead.si_pid, 0)
        if sampler is not None and time.monotonic() >= sample_at:
            sample_at = time.monotonic() + SAMPLE_INTERVAL_S
            sampler.sample(descendants())
            if sampler.is_exceeded:
                return


def _cpu_s_of_all() -> float:
    """Return the CPU time of all descendants. Call while they are alive.

    The kernel does not report the usage of processes that die with their sandbox.
    """
    reaped = resource.getrusage(resource.RUSAGE_CHILDREN)
    ticks = sum(
        int(field)
        for pid in descendants()
        for field in read(f"/proc/{pid}/stat").rpartition(b")")[2].split()[11:15]
    )
    return reaped.ru_utime + reaped.ru_stime + ticks / os.sysconf("SC_CLK_TCK")


def _kill_all(runner: int) -> int:
    """Kill and reap all descendants, and return the runner's exit status."""
    kill([-runner, runner])
    status = 0
    while True:
        kill(descendants())
        try:
            while (dead := os.waitpid(-1, os.WNOHANG))[0]:
                status = dead[1] if dead[0] == runner else status
        except ChildProcessError:
            return os.waitstatus_to_exitcode(status)
        signal.sigtimedwait({signal.SIGCHLD}, SAMPLE_INTERVAL_S)


def _exit_with(status: int) -> None:
    if status < 0:
        if -status != signal.SIGKILL:
            signal.signal(-status, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _AWAITED)
        os.kill(os.getpid(), -status)
    os._exit(status & 255)


if __name__ == "__main__":
    main()
