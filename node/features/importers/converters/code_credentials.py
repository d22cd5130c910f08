"""Detects credentials in code, commands, comments and connection strings.

A credential is found if it is assigned to a name or passed to a login. The name alone is weak evidence
(`token: "access_token"` names a field), so the value must look like a credential too.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Final

_NAME: Final = r"""(?:(?<![\w-])|(?<=\\[nt]))(?<!\\)
    (?=[\w-]{0,60}?(?i:key|token|secret|pass|pwd|auth|cookie|jwt|sig|credential))([\w-]{1,80}+)"""
_NAMED: Final = re.compile(
    _NAME
    + r"""(?:\\{0,7}+["'])?\]?(\ {0,9}+[:=]\ {0,9}+)(b?\\{0,7}+["'`])?
        (?:(?i:Bearer|Basic|Token|Bot)\ )?
        (?(3)(?P<quoted>[^\s"'`\\{}]{4,4000}+)(?=\\{0,7}+["'`])|(?P<bare>[^\s"'`\\{}()\[\]<>;&,]{8,4000}+)(?![(\[{]))""",
    re.VERBOSE | re.ASCII,
)
_LOGIN_OR_PRIVATE_KEY: Final = re.compile(
    r"""\bcurl\b[^\n]{0,300}?\ (?:-u|--user)\ \\{0,7}["']?[^\s:"']{1,200}:([^\s"'\\{}$]{4,500}+)
      | (?:\bauth\ ?=\ ?|(?:Basic|Digest)Auth|\.login)\([^(),\n]{1,200},\s{0,40}["']([^"'\\\n{}]{4,500}+)["']\s{0,40}\)
      | -----BEGIN\ [A-Z ]{0,20}PRIVATE\ KEY-----(?:\s|\\+[nr]){0,40}+([\w+/][\w+/=\s\\]{15,20000}+)-----END""",
    re.VERBOSE | re.ASCII,
)
_PASSWORD_NAME: Final = re.compile(r"(passw(or)?d|passphrase|pwd|(^|[_-])pass)$", re.IGNORECASE)
_REFERENCE: Final = re.compile(r"[$%=/.#@<\[]\w*[^\w]|\$|[A-Za-z_]\w*(\??\.[A-Za-z_]\w*)+$|\w+://|arn:")
_RANDOM_LOOKING: Final = re.compile(r"(?=[A-Za-z]{0,99}\d)(?=\d{0,99}[A-Za-z])[A-Za-z\d]{16}")


def find_code_credentials(
    text: str, is_credential_name: Callable[[str], bool]
) -> Iterator[tuple[int, int, str]]:
    """Yield the start, end and kind of each credential.

    `is_credential_name` returns whether a name always denotes a credential.
    """
    for found in _LOGIN_OR_PRIVATE_KEY.finditer(text):
        yield *found.span(found.lastindex or 0), "private key" if found.lastindex == 3 else "password"
    for found in _NAMED.finditer(text):
        name, part = found[1], "quoted" if found["quoted"] else "bare"
        value = found[part]
        if part == "bare" and found[2] != "=" and len(value) < 16:  # just as likely a variable
            continue
        is_a_word = part == "quoted" and value.isalnum() and not _PASSWORD_NAME.search(value)
        if is_named_credential(name, value, is_credential_name) or (
            is_a_word and _PASSWORD_NAME.search(name)
        ):
            yield *found.span(part), name


def is_named_credential(name: str, value: str, is_credential_name: Callable[[str], bool]) -> bool:
    """Return whether the value is so likely a credential that it should be removed wherever it occurs."""
    if not 8 <= len(value) <= 4000 or "{" in value or len(value.split()) != 1 or _REFERENCE.match(value):
        return False
    if is_credential_name(name) or _PASSWORD_NAME.search(name[-20:]):
        return not value.isdigit() and any(map(str.isdigit, value))
    is_service_key = name[-3:].lower() == "key" and name[:-3].isupper()  # such as OPENAI_KEY
    return is_service_key and _RANDOM_LOOKING.search(value) is not None
