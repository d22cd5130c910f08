"""Tests for whether a service manager should restart a node that has exited."""

from __future__ import annotations

import errno
import sqlite3

import pytest

from node.identity.join_client import JoinRefused
from node.identity.join_tokens import TokenInvalid
from node.process.failures import FailureRemedy, remedy_for
from raft.errors import JournalDamaged, StorageFull
from raft.files import DataDirectoryLocked


@pytest.mark.parametrize(
    ("error", "cure"),
    [
        (JournalDamaged("a frame"), FailureRemedy.DATA),
        (sqlite3.DatabaseError("file is not a database"), FailureRemedy.DATA),
        (sqlite3.OperationalError("database is locked"), FailureRemedy.RESTART),
        (TokenInvalid("mistyped"), FailureRemedy.SETTINGS),
        (JoinRefused("the token was used", reason="token_used"), FailureRemedy.SETTINGS),
        (JoinRefused("no member answers", reason="unreachable", again=True), FailureRemedy.RESTART),
        (PermissionError(errno.EACCES, "Permission denied", "/data"), FailureRemedy.SETTINGS),
        (OSError(errno.EADDRINUSE, "Address already in use"), FailureRemedy.RESTART),
        (DataDirectoryLocked("in use", 1), FailureRemedy.RESTART),
        (StorageFull("no room"), FailureRemedy.RESTART),
        (ZeroDivisionError(), FailureRemedy.RESTART),
    ],
)
def test_transient_failures_restart_and_permanent_ones_need_an_operator(
    error: BaseException, cure: FailureRemedy
) -> None:
    assert remedy_for(error) is cure
