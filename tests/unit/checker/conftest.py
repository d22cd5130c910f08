"""Adds `jepsen-style/` and its `steps/` folder to `sys.path`, because the name is not importable."""

import sys
from pathlib import Path

LAB = Path(__file__).parents[3] / "jepsen-style"
sys.path[:0] = [str(LAB), str(LAB / "steps")]
