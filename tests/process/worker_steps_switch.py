"""A step module that fails to import while the file named by `BROKEN_IF_EXISTS` exists."""

import os
from pathlib import Path

from tests.process import worker_steps

if Path(os.environ["BROKEN_IF_EXISTS"]).exists():
    raise RuntimeError("broken for a test")

__all__ = ["worker_steps"]
