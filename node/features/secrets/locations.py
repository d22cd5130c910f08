"""Parses the location of a linked secret: `STORE:PATH` or `STORE:PATH#FIELD`. No I/O.

Tenants write locations, and nodes read them with the operator's privileges. A path is therefore limited to plain names
between slashes. It cannot reach a parent folder, act as a program option, or contain URL syntax.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from node.errors import RequestInvalid
from node.worker.broker.secret_stores import STORE_NAME

place_chars_max: Final = 512
ALL_FIELDS: Final = "*"
VAULT_SYSTEM_MOUNTS: Final = frozenset({"sys", "auth", "identity", "cubbyhole"})

_INVALID_CHAR: Final = re.compile(r"[^A-Za-z0-9_.@+=:,/-]")
_FIELD: Final = re.compile(r"\*|[^\s#*]{1,200}")


class SecretLocation(NamedTuple):
    """The store, path and field of a linked secret.

    `field` selects one field. ALL_FIELDS parses a JSON string into its fields, and "" returns the secret as stored.
    """

    store: str
    path: str
    field: str = ""

    def __str__(self) -> str:
        return f"{self.store}:{self.path}" + (f"#{self.field}" if self.field else "")


def parse_secret_location(text: str) -> SecretLocation:
    """Parse a location. Raises RequestInvalid without quoting the text, which may be a secret given by mistake."""
    store, colon, rest = text.partition(":")
    path, mark, field = rest.partition("#")
    if len(text) > place_chars_max:
        problem = f"the location has {len(text)} characters (limit: place_chars_max={place_chars_max})"
    elif not colon or not STORE_NAME.fullmatch(store) or not path:
        problem = (
            "a location must be STORE:PATH, such as vault:database/creds/refunds, file:refund_db or "
            "command:shop/db"
        )
    elif mark and not (_FIELD.fullmatch(field) and field.isprintable()):
        problem = "# must be followed by one field name, or by * for all fields of a JSON text"
    elif invalid := _INVALID_CHAR.search(path):
        problem = f"a path may contain letters, digits and _ . @ + = : , - /, but not {invalid[0]!r}"
    elif any(part in ("", ".") or part.startswith("..") for part in path.split("/")):
        problem = (
            "a path must be relative to the root that the node's operator declared, with a single / between "
            "names: it cannot start or end with /, or have . or .. as a name"
        )
    elif not (path[0].isalnum() or path[0] in "_."):
        problem = "a path must start with a letter, a digit, _ or ."
    elif store == "vault" and path.split("/")[0].lower() in VAULT_SYSTEM_MOUNTS:
        problem = f"{path.split('/')[0]}/ is internal to Vault, and has no secrets for steps"
    else:
        return SecretLocation(store, path, field)
    raise RequestInvalid(problem, code="secret_place_invalid")
