"""Steps that start processes and do not wait for them."""

from __future__ import annotations

import os
import subprocess

from thaiyyal import step_type


@step_type("leaves_children", effect="write")
def leaves_children() -> int:
    """Orphans, one of them in a session of its own, and children that nobody asks for; all end soon."""
    subprocess.run(["sh", "-c", "(sleep 0.2 &); (setsid sleep 0.3 &)"], check=True)
    os.system("sleep 0.1 &")
    subprocess.Popen(["sleep", "0.1"])
    return os.posix_spawn("/bin/true", ["true"], {})
