"""Process 1 of a container has a duty that the system does for others: whoever loses its parent becomes its child, and
stays as a zombie unless it is waited for.

A node waits for its runners by name and must not be told of strangers, nor lose a status to somebody who waits for
everybody. So process 1 starts the node as its child, and does nothing but what process 1 has to: it buries the dead,
passes signals on, and ends as the node does. Where somebody else is process 1 (`docker run --init`) there is no need.

Run as a program it is what is left of process 1: a small one, which knows nothing of nodes.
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
"""Signals that a process gives itself by a fault."""
_TERMINAL_SIGNALS: Final[set[int]] = {signal.SIGTTIN, signal.SIGTTOU}


def fork_if_pid_1() -> None:
    """Returns at once, or, when this is process 1, in a child of it. Call it before there are threads."""
    if os.getpid() != 1:
        return
    before = signal.pthread_sigmask(signal.SIG_BLOCK, _handled_signals())
    sys.stdout.flush()
    sys.stderr.flush()
    child = os.fork()
    if child:
        if os.path.isfile(__file__):  # else, or when that fails, it goes on as it is, with some 10 MB more
            with contextlib.suppress(OSError):
                os.execv(sys.executable, [sys.executable, "-I", "-S", __file__, str(child)])  # noqa: S606 - no shell
        _serve(child)
    _take_terminal()
    signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _take_terminal() -> None:
    """In a group of its own, or Ctrl-C would come twice: from the terminal, and from process 1. Ctrl-Z does nothing,
    as to process 1: no shell is here to let a stopped node go on."""
    signal.signal(signal.SIGTSTP, signal.SIG_IGN)
    os.setpgid(0, 0)
    with contextlib.suppress(OSError):  # there is no terminal
        os.tcsetpgrp(0, os.getpgrp())


def _handled_signals() -> set[int]:
    return {int(number) for number in signal.valid_signals()} - _FAULT_SIGNALS


def _serve(child: int) -> NoReturn:
    """With the signals blocked, as they are from before the child was there: none is lost."""
    while True:
        number = signal.sigwait(_handled_signals())
        if number == signal.SIGCHLD:
            _reap_children(child)
        elif number not in _TERMINAL_SIGNALS:
            with contextlib.suppress(ProcessLookupError):
                os.kill(child, number)


def _reap_children(child: int) -> None:
    """Ends this process with the node, and the container with it."""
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
