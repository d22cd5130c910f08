"""What ends a node, as one line for people, and whether starting it again can help."""

from __future__ import annotations

import errno
import sqlite3
from enum import Enum
from typing import Final

from gossip.errors import GossipError
from gossip.errors import SettingsInvalid as GossipSettingsInvalid
from node.api.tls import ApiTlsInvalid
from node.coordinator.state.feature_levels import LevelUnknown
from node.coordinator.state.store.sqlite import StoreDamaged
from node.errors import ThaiyyalError
from node.identity.authority import AuthorityInvalid
from node.identity.external_pki import ExternalPkiInvalid
from node.identity.identity import IdentityDamaged
from node.identity.join_client import JoinRefused
from node.identity.join_tokens import TokenInvalid
from node.process.advice import commands_after_join_refusal
from node.process.bootstrap import CannotJoin, ListenSettingsInvalid, LogLost, NodeCertificateExpired
from node.process.settings import NodeSettings
from node.site_file import SiteDamaged, SiteRefused
from node.telemetry.tracing import TracingUnavailable
from node.worker.python_steps.user_steps import StepTypesInvalid
from raft.errors import EntryUnknown, RaftError, StorageFailed
from raft.errors import SettingsInvalid as RaftSettingsInvalid


class FailureRemedy(Enum):
    """What has to happen before the node can run."""

    RESTART = "restart"  # perhaps nothing: a port is taken, no member answers, a part has failed
    SETTINGS = "settings"  # other options, or other files that they name
    DATA = "data"  # somebody looks at the data directory: it is damaged, or not for this version


class PeerFailed(Exception):
    """The node cannot start, or a part of it ended. The text is for people: a line, and one for each command."""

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
    """Of an error that ended a start or a part; what is not known may be over at the next start."""
    if isinstance(error, _SETTINGS) or (isinstance(error, JoinRefused) and not error.again):
        return FailureRemedy.SETTINGS
    if isinstance(error, _DATA) and not isinstance(
        error, sqlite3.OperationalError
    ):  # that one: locked, disk full
        return FailureRemedy.DATA
    if isinstance(error, OSError) and error.errno in _NOT_ALLOWED:
        return FailureRemedy.SETTINGS
    return FailureRemedy.RESTART


def explain_start_failure(error: BaseException, settings: NodeSettings) -> PeerFailed | None:
    """What an operator can mend; None for what is a fault of ours and keeps its traceback."""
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
        if error.errno == errno.EADDRINUSE:  # another process was faster than this one after `check_ports`
            return "a port that was free a moment ago is in use by another process; start the node again"
        where = error.filename or settings.data_dir
        return f"the data directory cannot be used: {where}: {error.strerror or error}"
    return None
