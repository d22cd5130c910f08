"""Removes hard-coded credentials from imported workflows.

In an `http` step, a credential becomes `{{ secrets.NAME }}`. No other step may read a secret, so there it becomes
`[secret NAME]`, and a failing step is inserted before it. The same placeholder is used in `_source`, the report and
generated files.

Credentials are detected by name, by location and by a few well-known formats. One that matches none of these is missed.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from node.features.importers.converters.builder import UniqueNameGenerator
from node.features.importers.converters.code_credentials import find_code_credentials, is_named_credential
from node.features.importers.converters.patcher import WorkflowPatcher
from node.features.importers.converters.report import ImportPrerequisite, ImportResult, NotImportable, Tree

CREDENTIALS_MAX: Final = 1000

_WORD: Final = re.compile("[A-Z]?[a-z]+|[A-Z]+(?![a-z])")
_CREDENTIAL_NAME: Final = re.compile(
    "(?<!page)(?<!next)(?<!continuation)token$|secret$|passw(or)?d$|^pwd$|^pass$|passphrase$|signature$|^sig$|credential$"
    "|authorization$|^x?auth$|^cookie$|jwt$|^appid$|^assertion$"
    "|(api|access|secret|private|subscription|functions|auth|license|app|client|master|account)key$"
)
_POSSIBLE_CREDENTIAL_NAME: Final = re.compile("(?<!idempotency)key$|^code$")
_SCHEME: Final = re.compile(r"=?(?:(?:Bearer|Basic|Token|Bot|ApiKey|SSWS) +)?", re.IGNORECASE)
_COMPUTED: Final = re.compile(r"\{\{|\{%|\$\{|^\$\$?(\.|$)|\[secret \w+\]")
_TEMPLATE: Final = re.compile(r"\{\{.{0,10000}?\}\}", re.DOTALL)
_HOST: Final = re.compile(r"://(?:[^/\s@]{0,700}@)?(?:www\.|api\.|hooks?\.)?([A-Za-z][\w-]{0,40})")
_QUERY: Final = re.compile(r"""[?&]([\w.-]{1,60})=([^&#\s"'`\\{}<>]++)(?![{\\])""")
_LOGIN: Final = re.compile(r"""://([^/\s:@"'{}]{0,200})(?::([^/\s"'{}]{1,500}))?@""")
_WEBHOOK_URLS: Final = re.compile(
    r"""(?: hooks\.slack(?:-gov)?\.com/(?:services|workflows|triggers)(?:/\w{1,40}){2,3}/
          | discord(?:app)?\.com/api(?:/v\d{1,2})?/webhooks/\d{1,30}/
          | /IncomingWebhook/ | /IncomingWebhook/\w{1,64}/[\w-]{1,64}/(?=V2)
          | api\.telegram\.org/(?:file/)?bot\d{1,20}:
          | hooks\.zapier\.com/hooks/catch/\d{1,20}/
          | hook\.(?:\w{1,10}\.)?(?:make|integromat)\.com/ | hc-ping\.com/ | ifttt\.com/trigger/[\w/-]{1,99}/key/
          | /(?:web)?hooks?/(?=[\w-]{20})(?=[A-Za-z_-]{0,60}\d)
        )([\w-]{5,}+)""",
    re.VERBOSE | re.ASCII,
)
_TEAMS: Final = re.compile(r"/IncomingWebhook/\w{1,64}/[\w-]{1,64}/([\w-]{20,})", re.ASCII)
_WELL_KNOWN: Final = re.compile(
    r"""(?<![\w-])( xox[abeprs]-[\w-]{10,} | gh[opsu]_\w{30,} | github_pat_\w{30,} | glpat-[\w-]{20,}
                  | [sr]k_(?:live|test)_\w{16,} | sk-(?=[A-Za-z_-]{0,60}\d)[\w-]{20,} | AIza[\w-]{35}
                  | eyJ[\w-]{10,2000}\.eyJ[\w-]{10,9000}\.[\w-]{10,} )
      | \b(?:Bearer|Basic)\ (?=[A-Za-z._~+/-]{0,60}[\d=])([\w.~+/-]{12,}+=*)""",
    re.VERBOSE | re.ASCII,
)
_IN_CODE: Final = re.compile(
    r"""(?<![\w-])["']?((?i:authorization|x-[\w-]{1,40}|api-?key))["']?\]?\s{0,9}[:=]\s{0,9}["']([^"'\\\n{}]{8,500})["']"""
)
_DISPLAY_ONLY_TYPES: Final = ("fail", "log")
_IGNORED_FIELDS: Final = ("pinData", "staticData")

CredentialReplacer = Callable[[str, str], str]
"""A function that takes a credential and its kind, such as "password", and returns the replacement text."""


def remove_credentials(imported: ImportResult, parsed: Any = None) -> None:
    """Remove the credentials from `imported`, in place.

    `parsed` is the source file, where each credential is still next to its name. Raises `NotImportable` if there are
    more than `CREDENTIALS_MAX`.
    """
    scrubber = _CredentialScrubber(imported, _find_named_credentials(parsed))
    for tree in imported.workflows.values():
        for step in tree["nodes"]:
            if step["type"] == "http":
                scrubber.scrub_request(step)
    in_requests = set(scrubber.names.values())
    for tree in imported.workflows.values():
        for step in tree["nodes"]:
            scrubber.scrub_step(step)
    for workflow_id, tree in imported.workflows.items():
        patcher = WorkflowPatcher(imported, workflow_id)
        for step in list(tree["nodes"]):
            scrubber.finish(step, patcher, in_requests)
        for part in tree.keys() - {"nodes", "edges", "workflow_id"}:
            tree[part] = scrubber.redact(tree[part], by_name=part == "_source")
        patcher.close()
    imported.files = {path: scrubber.redact(text) for path, text in imported.files.items()}
    imported.constructs = [
        replace(each, name=scrubber.redact(each.name), how=scrubber.redact(each.how))
        for each in imported.constructs
    ]
    imported.to_make = [replace(each, about=scrubber.redact(each.about)) for each in imported.to_make]
    imported.to_make += scrubber.to_make


def _looks_like_key(text: str, least: int = 16) -> bool:
    return len(text) >= least and " " not in text and not text.isdigit() and any(map(str.isdigit, text))


def _normalize_name(name: str) -> str:
    return "".join(_WORD.findall(name[-80:])).lower()


def _is_credential_name(name: str) -> bool:
    return _CREDENTIAL_NAME.search(_normalize_name(name)) is not None


def is_key_constant(name: str, value: str) -> bool:
    """Return whether a constant of a program is certain enough to be a credential that it must be removed."""
    return is_named_credential(name, value, _is_credential_name)


def _is_key(name: str, value: str) -> bool:
    return _is_credential_name(name) or bool(
        _POSSIBLE_CREDENTIAL_NAME.search(_normalize_name(name)) and _looks_like_key(value)
    )


def _find_named_credentials(parsed: Any) -> dict[str, str]:
    """Map each credential in the source file to its name. Generated code may separate the two."""
    found: dict[str, str] = {}

    def note(name: str, text: str) -> str:
        key = _SCHEME.sub("", text, count=1)
        if name and is_named_credential(name, key, _is_credential_name):
            found.setdefault(key, name)
        return text

    for each in parsed if isinstance(parsed, list) else [parsed]:
        if isinstance(each, dict):
            _map_strings({name: part for name, part in each.items() if name not in _IGNORED_FIELDS}, note)
    if len(found) > CREDENTIALS_MAX:
        raise _too_many()
    return found


def _too_many() -> NotImportable:
    return NotImportable(f"it has more than {CREDENTIALS_MAX:,} hard-coded keys: import it in parts")


def _find_credentials(text: str, *, is_url: bool, requests_only: bool) -> Iterator[tuple[int, int, str]]:
    """Yield the start, end and kind of each credential in the text."""
    if not requests_only:
        yield from find_code_credentials(text, _is_credential_name)
    for found in _WELL_KNOWN.finditer(text):
        yield *found.span(found.lastindex or 0), "token"
    for found in _IN_CODE.finditer(text):
        scheme = _SCHEME.match(found[2])
        assert scheme is not None
        if _is_key(found[1], found[2]) and len(found[2]) - scheme.end() >= 8:
            yield found.start(2) + scheme.end(), found.end(2), found[1]
    if not is_url and "://" not in text:
        return
    for found in _LOGIN.finditer(text):
        if found[2] or _looks_like_key(found[1]):
            yield *found.span(2 if found[2] else 1), "password"
    for found in _QUERY.finditer(text):
        if _is_key(found[1], found[2]):
            yield *found.span(2), found[1]
    for found in (*_WEBHOOK_URLS.finditer(text), *_TEAMS.finditer(text)):
        yield *found.span(1), "hook"


def _replace_matches(
    text: str, replacer: CredentialReplacer, *, is_url: bool = False, requests_only: bool = False
) -> str:
    pieces, done = [], 0
    for start, end, kind in sorted(_find_credentials(text, is_url=is_url, requests_only=requests_only)):
        if start >= done and not text.startswith("[secret", start):
            pieces += [text[done:start], replacer(text[start:end], kind)]
            done = end
    return "".join([*pieces, text[done:]])


def _map_strings(value: Any, transform: Callable[[str, str], str], name: str = "") -> Any:
    """Return a copy of `value` with `transform(name, string)` applied to each string.

    The name is the object key, or the sibling field where an engine writes pairs such as `{name, value}`.
    """
    if isinstance(value, str):
        return transform(name, value)
    if isinstance(value, list):
        return [_map_strings(each, transform, name) for each in value]
    if not isinstance(value, dict):
        return value
    names: dict[str, str] = {}
    for naming, named in (
        ("name", "value"),
        ("key", "value"),
        ("name", "stringValue"),
        ("Name", "Value"),
        ("p", "to"),
        ("p", "v"),
        ("keyType", "valueValue"),
        ("keyValue", "valueValue"),
    ):
        if isinstance(value.get(naming), str) and value[naming] and named in value:
            names |= {named: value[naming], naming: ""}
    return {key: _map_strings(each, transform, names.get(key, str(key))) for key, each in value.items()}


def replace_credentials(
    replacer: CredentialReplacer, name: str, text: str, *, requests_only: bool = False
) -> str:
    """Return `text`, the value of the field `name`, with each credential replaced by `replacer`.

    With `requests_only`, only credentials that appear to belong to a URL or a header are replaced.
    """
    scheme = _SCHEME.match(text)
    assert scheme is not None
    key = text[scheme.end() :]
    if key.strip() and not _COMPUTED.search(key) and _is_key(name, key):
        return scheme[0] + replacer(key, name)
    return _replace_matches(text, replacer, requests_only=requests_only)


class _CredentialScrubber:
    """Replaces credentials and tracks those it has found. `names` maps each credential to its secret's name."""

    def __init__(self, imported: ImportResult, named: dict[str, str]) -> None:
        self.names: dict[str, str] = {}
        self._named = named
        self.to_make: list[ImportPrerequisite] = []
        self._names = UniqueNameGenerator(fallback_prefix="key")
        self._taken = {each.name for each in imported.to_make if each.kind == "secret"}
        # This and the next attribute map `id(step)` to secret names.
        self._referenced: dict[int, dict[str, None]] = {}
        self._redacted: dict[int, dict[str, None]] = {}
        self._known: tuple[int, re.Pattern[str] | None] = (-1, None)

    def _name(self, key: str, kind: str, owner: str) -> str:
        if key not in self.names:
            if len(self.names) >= CREDENTIALS_MAX:
                raise _too_many()
            while (name := self._names.new(f"{owner[:30]} {kind}").upper()) in self._taken:
                pass
            self.names[key] = name
            self.to_make.append(
                ImportPrerequisite("secret", name, f"The value that the file has as {kind[:60]} at {owner}.")
            )
        return self.names[key]

    def _replacer(
        self, step: Tree, noted: dict[int, dict[str, None]], form: str, owner: str = ""
    ) -> CredentialReplacer:
        def replacer(key: str, kind: str) -> str:
            name = self._name(key, kind, owner or step["id"])
            noted.setdefault(id(step), {})[name] = None
            return form.replace("NAME", name)

        return replacer

    def scrub_request(self, step: Tree) -> None:
        """Replace the credentials of an `http` step with secret references. `scrub_step` handles those in
        templates.
        """
        data = step["data"]
        host = _HOST.search(str(data.get("url")))
        replacer = self._replacer(step, self._referenced, "{{ secrets.NAME }}", host[1] if host else "")

        def transform(name: str, text: str, *, is_url: bool = False) -> str:
            if "{{" not in text and not is_url:
                return replace_credentials(replacer, name, text)
            templates = _TEMPLATE.findall(text)
            outside_templates = _replace_matches(
                _TEMPLATE.sub("{\0}", text.replace("\0", "")), replacer, is_url=is_url
            )
            return "".join(
                a + b for a, b in zip(outside_templates.split("{\0}"), [*templates, ""], strict=True)
            )

        for field in ("url", "headers", "query", "form", "multipart", "body"):
            if field in data:
                data[field] = _map_strings(data[field], partial(transform, is_url=field == "url"))

    def scrub_step(self, step: Tree) -> None:
        replacer = self._replacer(step, self._redacted, "[secret NAME]")

        def without_keys(value: Any, *, is_header: bool) -> Any:
            if isinstance(value, dict) and not is_header:
                return {
                    key: each if key == "_source" else without_keys(each, is_header=key.lower() == "headers")
                    for key, each in value.items()
                }
            if isinstance(value, list) and not is_header:
                return [without_keys(each, is_header=False) for each in value]
            return _map_strings(
                value, lambda name, text: replace_credentials(replacer, name if is_header else "", text)
            )

        step["data"] = without_keys(step["data"], is_header=False)
        of_source = partial(replace_credentials, self._replacer(step, {}, "[secret NAME]"))
        for holder in (step, step["data"]):
            if "_source" in holder:
                holder["_source"] = _map_strings(holder["_source"], of_source)

    def finish(self, step: Tree, patcher: WorkflowPatcher, in_requests: set[str]) -> None:
        """Remove the credentials that were detected elsewhere from the step, and update the report."""
        lost = self._replacer(step, self._redacted, "[secret NAME]")
        for part in step.keys() - {"id", "type", "data"}:
            step[part] = self.redact(step[part])
        for field, value in step["data"].items():
            step["data"][field] = (
                self.redact(value) if field == "_source" else self._without_known(value, lost)
            )
        if read := ", ".join(self._referenced.get(id(step), ())):
            patcher.report_difference(
                step["id"], f"A hard-coded key was replaced with a secret that you must set: {read}."
            )
        names = self._redacted.get(id(step), {})
        only_shows = step["type"] in _DISPLAY_ONLY_TYPES or (
            step["type"] == "set" and names.keys() <= in_requests
        )
        if names and only_shows:
            patcher.report_difference(step["id"], f"It shows [secret {next(iter(names))}] instead of a key.")
        elif names:
            patcher.fail_before(
                step,
                "It has a hard-coded key in a place that cannot read secrets: make a request read "
                f"{', '.join(names)} instead.",
            )

    def redact(self, value: Any, *, by_name: bool = False) -> Any:
        """Redact the credentials in a value that is only displayed, never executed."""

        def replacer(key: str, kind: str) -> str:
            return f"[secret {self._name(key, kind, 'workflow')}]"

        found = _map_strings(
            value, lambda name, text: replace_credentials(replacer, name if by_name else "", text)
        )
        return self._without_known(found, replacer)

    def _without_known(self, value: Any, replacer: CredentialReplacer) -> Any:
        if self._known[0] != len(self.names):
            keys = [key for key in self.names if _looks_like_key(key, 8) or len(key) >= 16]
            keys += self._named
            pattern = "|".join(map(re.escape, sorted(keys, key=len, reverse=True)))
            self._known = (len(self.names), re.compile(pattern) if keys else None)
        known = self._known[1]
        if known is None:
            return value
        return _map_strings(
            value,
            lambda _, text: known.sub(lambda found: replacer(found[0], self._named.get(found[0], "")), text),
        )
