"""Makes Python use SQLite 3.26. Put this folder in PYTHONPATH, after `tests/runner/install.sh old-sqlite`."""

import ctypes
import os
from pathlib import Path

HERE = Path(__file__).resolve().parent
LIBRARY = HERE.parents[2] / "build/tools/sqlite-3.26/lib/libsqlite3.so.0"

os.environ["PYTHONPATH"] = str(HERE)  # A child process may have another working directory.
ctypes.CDLL(str(LIBRARY))  # Python's module links to the library that is already loaded under this name.
ctypes.CDLL(str(LIBRARY.with_name("missing_functions.so")), ctypes.RTLD_GLOBAL)
import sqlite3  # noqa: E402

_connect = sqlite3.connect


def connect(*arguments, **options):
    """Connect with this version's default variable limit, which the build from conda-forge raises."""
    connection = _connect(*arguments, **options)
    connection.setlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER, 999)
    return connection


sqlite3.connect = connect
