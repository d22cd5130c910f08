"""Turns fatal errors of a node into short messages, and decides whether a restart can help."""

from __future__ import annotations

import errno
import sqlite3
from enum import Enum
from typing import Final

from gossip.errors import GossipError
from gossip.errors import SettingsInvalid as GossipSettingsInvalid
from node.api.tls import ApiTlsInvalid
from node.coordinator.state.feature_levels import LevelUnknown
from node.coordinator.state.store.sqlite import SqliteUnsupported, StoreDamaged
from node.errors import ThaiyyalError
from node.identity.authority import AuthorityInvalid
from node.identity.external_pki import ExternalPkiInvalid
from node.identity.identity import IdentityDamaged
from node.identity.join_client import JoinRefused
from node.identity.join_tokens import TokenInvalid
from node.identity.site_file import SiteDamaged, SiteRefused
from node.process.advice import commands_after_join_refusal
from node.process.bootstrap import CannotJoin, ListenSettingsInvalid, LogLost, NodeCertificateExpired
from node.process.settings import NodeSettings
from node.telemetry.tracing import TracingUnavailable
from node.worker.python_steps.user_steps import StepTypesInvalid
from raft.errors import EntryUnknown, RaftError, StorageFailed
from raft.errors import SettingsInvalid as RaftSettingsInvalid


class FailureRemedy(Enum):
    """The action that is needed before the node can run."""

    RESTART = "restart"  # possibly transient: a port is in use, no member responds, or a component failed
    SETTINGS = "settings"  # Options, or the files that they name, must change.
    DATA = "data"  # The data directory is damaged, or is for another version.


class PeerFailed(Exception):
    """The node cannot start, or a component failed. The message is one line, plus one per suggested command."""

    def __init__(self, message: str, remedy: FailureRemedy = FailureRemedy.RESTART) -> None:
        super().__init__(message)
        self.remedy = remedy


_SETTINGS: Final = (
    ApiTlsInvalid,
    ListenSettingsInvalid,
    CannotJoin,
    GossipSettingsInvalid,
    ExternalPkiInvalid,
    RaftSettingsInvalid,
    SiteRefused,
    SqliteUnsupported,
    StepTypesInvalid,
    TokenInvalid,
    TracingUnavailable,
)
_DATA: Final = (
    AuthorityInvalid,
    NodeCertificateExpired,
    EntryUnknown,
    IdentityDamaged,
    LevelUnknown,
    LogLost,
    SiteDamaged,
    StorageFailed,
    StoreDamaged,
    sqlite3.DatabaseError,
)
_NOT_ALLOWED: Final = (errno.EACCES, errno.EPERM, errno.EROFS, errno.ENOTDIR, errno.EEXIST)


def remedy_for(error: BaseException | None) -> FailureRemedy:
    """Return the remedy for a fatal error. Unknown errors are assumed to be transient."""
    if isinstance(error, _SETTINGS) or (isinstance(error, JoinRefused) and not error.again):
        return FailureRemedy.SETTINGS
    # `OperationalError` is transient: a lock or a full disk.
    if isinstance(error, _DATA) and not isinstance(error, sqlite3.OperationalError):
        return FailureRemedy.DATA
    if isinstance(error, OSError) and error.errno in _NOT_ALLOWED:
        return FailureRemedy.SETTINGS
    return FailureRemedy.RESTART


def is_deliberate_stop(error: BaseException | None) -> bool:
    """Return whether a component has raised this error because it found that the node must not run."""
    return isinstance(error, PeerFailed | LevelUnknown | SiteRefused)


def explain_start_failure(error: BaseException, settings: NodeSettings) -> PeerFailed | None:
    """Return a `PeerFailed` for an error that an operator can fix, or None for a bug that needs its traceback."""
    if isinstance(error, PeerFailed):
        return error
    text = _text_of(error, settings)
    if text is not None and isinstance(error, JoinRefused):
        commands = commands_after_join_refusal(
            error.reason,
            place=error.place,
            data_dir=settings.data_dir.absolute(),
            command=settings.command,
        )
        text = "\n    ".join((text if not commands else f"{text.rstrip('.')}:", *commands))
    return None if text is None else PeerFailed(text, remedy_for(error))


def _text_of(error: BaseException, settings: NodeSettings) -> str | None:
    if isinstance(error, RaftError | StepTypesInvalid | ThaiyyalError | GossipError):
        return str(error)
    if isinstance(error, sqlite3.Error):
        return f"a store in {settings.data_dir} cannot be opened: {error}"
    if isinstance(error, OSError):
        if error.errno == errno.EADDRINUSE:  # Another process took the port after `check_ports`.
            return "another process took a port while the node was starting; start the node again"
        where = error.filename or settings.data_dir
        return f"the data directory cannot be used: {where}: {error.strerror or error}"
    return None
