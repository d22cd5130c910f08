"""Opens memfd and pidfd file descriptors through the C library.

`os` has these calls only if Python was built on a recent enough system. They are missing from conda-forge's Python and
from many builds that uv installs.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
from typing import Final

_MFD_CLOEXEC: Final = 1
_MFD_ALLOW_SEALING: Final = 2
_F_ADD_SEALS: Final = 1033
_SEAL_SIZE: Final = 1 | 2 | 4  # no further seals, no shrinking, no growing
_PIDFD_OPEN: Final = 434  # system call number; older C libraries have no wrapper


def open_memory(name: str) -> int:
    """Create an empty in-memory file and return its descriptor.

    The file has no path and disappears when its last descriptor is closed. Child processes inherit the descriptor only
    if it is passed explicitly. Raises `OSError`.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    return _opened(libc.memfd_create(name.encode(), _MFD_CLOEXEC | _MFD_ALLOW_SEALING))


def fix_size(descriptor: int, size: int) -> None:
    """Set the size of an in-memory file permanently.

    A process that has the file mapped would die of SIGBUS if another one truncated it. Raises `OSError`.
    """
    os.ftruncate(descriptor, size)
    fcntl.fcntl(descriptor, _F_ADD_SEALS, _SEAL_SIZE)


def open_process(pid: int) -> int:
    """Return a non-inheritable descriptor that becomes readable when the process exits. Raises `OSError`."""
    libc = ctypes.CDLL(None, use_errno=True)
    return _opened(libc.syscall(_PIDFD_OPEN, pid, 0))


def _opened(descriptor: int) -> int:
    if descriptor < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return descriptor
