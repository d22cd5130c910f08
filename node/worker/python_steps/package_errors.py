"""Recognizes errors of the bundled packages whose code looks like a refusal, although the write may have happened.

The node applies these rules because workflows stay pinned to the package version that they were registered with, and
because workflows match on the error codes. A new package should report such errors as `outcome_unknown`.
"""

from __future__ import annotations

import re
from typing import Final

_HTTP: Final = r"^connection_failed: \S+ answers 3\d\d,|^refused: \S+ answers 499\b"
_SQL_COMMAND: Final = r"^(?!connection_failed:|invalid_data:)"

_PATTERNS: Final = {
    # A GraphQL error can follow fields that have run, or come from a gateway whose upstream service timed out.
    "graphql.mutate": _HTTP + r"|^refused: the service says:",
    # The producer retries internally, and an earlier send may have been stored before the last one was refused.
    "kafka.publish": r"^(?:not_found|permission_denied|refused): Kafka (?!.*The message was not sent\.$)",
    # The step sets each flag with a separate command.
    "mail.mark": r"^refused: ",
    # A statement outside a transaction can commit part of its work before it fails.
    "mysql.command": _SQL_COMMAND,
    "postgres.command": _SQL_COMMAND,
    # If one queue rejects a message, the other queues of the exchange still receive it.
    "rabbitmq.publish": r"^refused: a queue has refused",
    **{
        f"s3.{step}": _HTTP + r"|^connection_failed: \S+ does not answer as S3|.*: 499 \("
        for step in ("copy", "delete", "write")
    },
    **{
        f"slack.{step}": _HTTP + r"|^connection_failed: \S+ does not answer as an"
        for step in ("post", "post_blocks")
    },
    **{
        f"teams.{step}": _HTTP + r"|^connection_failed: \S+ answers with a page"
        for step in ("post", "post_card")
    },
}
"""A regular expression for each step type, which is matched against `CODE: MESSAGE`."""


def hides_possible_write(step_type: str, code: str, message: str) -> bool:
    """Return whether the step may have written something before it failed with this error."""
    pattern = _PATTERNS.get(step_type)
    return pattern is not None and re.match(pattern, f"{code}: {message}") is not None
