"""Converts errors to messages for the editor."""

from __future__ import annotations

import traceback

import click

from cli.debugging.dap.editor import DapRequestError
from node.errors import ThaiyyalError
from thaiyyal._transport.endpoints import CaUnreadable
from thaiyyal.errors import ApiError, ApprovalRequired, ClientError, Unreachable, Untrusted


def describe_error(error: Exception) -> str:
    """Return the message for an error. An internal error prints its traceback to stderr, and the session continues."""
    match error:
        case DapRequestError() | click.ClickException() | CaUnreadable():
            return str(error)
        case ThaiyyalError():
            return error.message
        case ApiError():
            return " ".join(
                filter(None, [f"{error.detail or error.title} ({error.code}).", error.what_to_do])
            )
        case ApprovalRequired():
            return f"{error}; see `thaiyyal-node approvals list`"
        case Untrusted():
            return f"{error}; set THAIYYAL_CA=FILE to its CA certificate in the editor's environment"
        case Unreachable():
            return f"{error}; set `node` in the configuration"
        case ClientError():
            return str(error)
        case OSError():
            return f"{error.filename}: {error.strerror}" if error.filename else str(error)
        case RecursionError():
            return "a value is nested too deeply"
        case MemoryError():
            return "out of memory"
    traceback.print_exception(error)
    return f"internal error in the debug adapter ({type(error).__name__}); see its standard error for details"
