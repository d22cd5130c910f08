"""Tests the confinement of a node's child processes."""

import signal
import subprocess
import sys


def test_a_child_whose_node_has_already_exited_dies_without_a_traceback():
    program = (
        "from thaiyyal.host.limits import confine;"
        "confine(parent_pid=-1, address_space_bytes_max=1 << 30, open_files_max=64); print('went on')"
    )
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=60)
    assert (ended.returncode, ended.stdout, ended.stderr) == (-signal.SIGKILL, b"", b"")
