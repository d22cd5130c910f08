"""The parent of a runner that is held: `python -I -S keeper.py PARENT REPORT GROUP MEMORY PROCESSORS COMMAND…`.

It starts COMMAND in the control group GROUP. If that is empty it binds it to PROCESSORS (`0,1`) instead, and watches
that all its processes together stay within MEMORY bytes. Whatever detaches itself below becomes a child of this one. It
kills them all when COMMAND ends, at SIGTERM, and when PARENT dies; so once it has ended, they are gone. It ends as
COMMAND did, and writes to the descriptor REPORT before: processor time in µs, most bytes, and 1 if they were too many.

Run by its path, with little of the standard library and nothing of ours: its start is part of every such step's.
"""

import ctypes
import os
import resource
import signal
import sys
import time

SAMPLE_INTERVAL_S = 0.1
_PSS_TIME_DIVISOR = 10  # of the time, at most one part in so many goes into finding out what processes share
_PR_SET_PDEATHSIG, _PR_SET_CHILD_SUBREAPER = 1, 36
_AWAITED = {signal.SIGCHLD, signal.SIGTERM}
_RSS_FIELDS = (b"RssAnon:", b"RssShmem:", b"VmSwap:")
_PSS_FIELDS = (b"Pss_Anon:", b"Pss_Shmem:", b"SwapPss:")


class MemorySampler:
    """The memory of some processes: what they have written to. Pages of files can be dropped, and do not count."""

    def __init__(self, bytes_max: int) -> None:
        self.peak = self.file_backed_bytes = 0
        self._bytes_max = bytes_max
        self._known: set[int] = set()
        self._shared = 0  # counted more than once in their sum, when that was last found out
        self._next_pss_at = 0.0

    @property
    def is_exceeded(self) -> bool:
        """At any look so far."""
        return self.peak > self._bytes_max

    def sample(self, pids: list[int]) -> None:
        """A process counts from its second look: until it has become its program it shows the memory of its parent."""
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
            if exact > self._bytes_max:  # or one has ended meanwhile, and left its share to those read later
                exact = _proportional_total(own)
            self.peak, self._shared = max(self.peak, exact), total - exact
            self._next_pss_at = started + (time.monotonic() - started) * _PSS_TIME_DIVISOR


def _proportional_total(own: dict[int, int]) -> int:
    """Forked processes share their pages. The kernel walks all of them for this: some 10 ms for each GiB."""
    total = 0
    for pid, fallback in own.items():
        if _PSS_FIELDS[0] in (shares := read(f"/proc/{pid}/smaps_rollup")):
            total += _bytes_in(shares, _PSS_FIELDS)
        elif shares:
            total += _bytes_in(shares, (b"Pss:",))
        elif _bytes_in(
            read(f"/proc/{pid}/status"), (b"VmRSS:",)
        ):  # it lives, and does not let itself be read
            total += fallback
    return total


def _bytes_in(text: bytes, names: tuple[bytes, ...]) -> int:
    return 1024 * sum(int(line.split()[1]) for line in text.split(b"\n") if line.startswith(names))


def read(path: str) -> bytes:
    """Nothing of a process that is gone."""
    try:
        with open(path, "rb", buffering=0) as file:
            return file.readall()
    except OSError:
        return b""


def descendants(of: int = 0) -> list[int]:
    """Parents before their children; 0: of this process."""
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
    """All that live, by a number of their `stat` after the name: 1 is the parent, 3 the session."""
    found: dict[int, list[int]] = {}
    for name in filter(str.isdigit, os.listdir("/proc")):
        fields = read(f"/proc/{name}/stat").rpartition(b")")[2].split()
        if fields and (fields[0] != b"Z" or fields[17] != b"1"):  # its first thread may end before the others
            found.setdefault(int(fields[field]), []).append(int(name))
    return found


def kill(pids: list[int]) -> None:
    """Those that are still there; a negative one is a process group."""
    for pid in pids:
        try:
            os.kill(pid, signal.SIGKILL)
        except (ProcessLookupError, PermissionError):
            continue


def main() -> None:
    """Says on standard error why COMMAND did not start, and ends with status 1."""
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
    peak = (
        0 if sampler is None else max(sampler.peak, used.ru_maxrss * 1024 - sampler.file_backed_bytes)
    )  # between two looks
    cpu_us = max(used.ru_utime + used.ru_stime, cpu_s) * 1e6
    os.write(int(report), b"%d %d %d" % (cpu_us, peak, sampler is not None and sampler.is_exceeded))
    _exit_with(status)


def _exec_runner(command: list[str], group: str, processors: str) -> None:
    try:
        os.setpgid(0, 0)  # what a step sends to its whole group does not reach the keeper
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
    """Until all is to end. The runner is not buried, so its id is still that of its group."""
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
    """While they live: of those that die with their wall, the kernel tells nobody."""
    reaped = resource.getrusage(resource.RUSAGE_CHILDREN)
    ticks = sum(
        int(field)
        for pid in descendants()
        for field in read(f"/proc/{pid}/stat").rpartition(b")")[2].split()[11:15]
    )
    return reaped.ru_utime + reaped.ru_stime + ticks / os.sysconf("SC_CLK_TCK")


def _kill_all(runner: int) -> int:
    """How the runner ended."""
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
