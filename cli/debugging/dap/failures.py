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
            return f"{error}; name its CA by THAIYYAL_CA=FILE where the editor is started"
        case Unreachable():
            return f"{error}; name a node by `node` in the configuration"
        case ClientError():
            return str(error)
        case OSError():
            return f"{error.filename}: {error.strerror}" if error.filename else str(error)
        case RecursionError():
            return "a value is nested too deeply"
        case MemoryError():
            return "there is not enough memory for it"
    traceback.print_exception(error)
    return f"a fault of the adapter ({type(error).__name__}); its standard error has the place"
