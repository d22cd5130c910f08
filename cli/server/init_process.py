"""A minimal init process, for a node that is started as PID 1 of a container.

PID 1 inherits orphaned processes, which remain zombies until it waits for them. The node cannot do that itself: it
waits for its runners by PID, and a wait for any child could consume a runner's exit status. So PID 1 forks the node,
and then only reaps zombies, forwards signals, and exits with the node's status. None of this happens when another
program is PID 1 (`docker run --init`).

After the fork, PID 1 executes this file as a small standalone script that imports nothing from the node.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from typing import Final, NoReturn

_FAULT_SIGNALS: Final[set[int]] = {
    signal.SIGSEGV,
    signal.SIGBUS,
    signal.SIGFPE,
    signal.SIGILL,
    signal.SIGTRAP,
    signal.SIGABRT,
    signal.SIGSYS,
}
"""Signals caused by a fault in the process itself."""
_TERMINAL_SIGNALS: Final[set[int]] = {signal.SIGTTIN, signal.SIGTTOU}


def fork_if_pid_1() -> None:
    """Fork and return only in the child, if this process is PID 1. Call this before starting any thread."""
    if os.getpid() != 1:
        return
    before = signal.pthread_sigmask(signal.SIG_BLOCK, _handled_signals())
    sys.stdout.flush()
    sys.stderr.flush()
    child = os.fork()
    if child:
        if os.path.isfile(__file__):  # Without the exec, PID 1 still works but uses about 10 MB more.
            with contextlib.suppress(OSError):
                os.execv(sys.executable, [sys.executable, "-I", "-S", __file__, str(child)])  # noqa: S606 - no shell
        _serve(child)
    _take_terminal()
    signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _take_terminal() -> None:
    """Move into a new foreground process group, and ignore Ctrl-Z.

    In PID 1's group, Ctrl-C would arrive twice: from the terminal and from PID 1. Ctrl-Z is ignored because there is no
    shell to resume a stopped node.
    """
    signal.signal(signal.SIGTSTP, signal.SIG_IGN)
    os.setpgid(0, 0)
    with contextlib.suppress(OSError):  # there is no terminal
        os.tcsetpgrp(0, os.getpgrp())


def _handled_signals() -> set[int]:
    return {int(number) for number in signal.valid_signals()} - _FAULT_SIGNALS


def _serve(child: int) -> NoReturn:
    """Forward signals and reap children. Signals have been blocked since before the fork, so none is lost."""
    while True:
        number = signal.sigwait(_handled_signals())
        if number == signal.SIGCHLD:
            _reap_children(child)
        elif number not in _TERMINAL_SIGNALS:
            with contextlib.suppress(ProcessLookupError):
                os.kill(child, number)


def _reap_children(child: int) -> None:
    """Reap all exited children. If the node has exited, exit with its status, which stops the container."""
    with contextlib.suppress(ChildProcessError):
        while True:
            pid, status = os.waitpid(-1, os.WNOHANG)
            if pid == child:
                code = os.waitstatus_to_exitcode(status)
                os._exit(code if code >= 0 else 128 - code)
            if pid == 0:
                return


if __name__ == "__main__":
    _serve(int(sys.argv[1]))
