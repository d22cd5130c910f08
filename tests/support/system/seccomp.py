"""Runs a command under a seccomp profile, as a runtime would: `python -m tests.support.system.seccomp PROFILE
COMMAND…`.
"""

from __future__ import annotations

import ctypes
import ctypes.util
import json
import os
import sys
from pathlib import Path

LIBRARY = ctypes.util.find_library("seccomp")
_ALLOW, _ERRNO = 0x7FFF0000, 0x00050000


def main() -> None:
    profile = json.loads(Path(sys.argv[1]).read_text())
    seccomp = ctypes.CDLL(LIBRARY)
    seccomp.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(seccomp.seccomp_init(_ERRNO | profile["defaultErrnoRet"]))
    for group in profile["syscalls"]:
        assert group["action"] == "SCMP_ACT_ALLOW"
        for name in group["names"]:  # Names that the library does not know are skipped.
            seccomp.seccomp_rule_add(rules, _ALLOW, seccomp.seccomp_syscall_resolve_name(name.encode()), 0)
    assert seccomp.seccomp_load(rules) == 0
    os.execv(sys.argv[2], sys.argv[2:])


if __name__ == "__main__":
    main()
