"""Reads the file given to `start --secret-stores`, which defines the stores of linked secrets.

    {"vault": {"address": "https://vault.example.com:8200", "role": "{tenant}-{workflow}"},
     "file": {"folder": "/run/step-secrets/{tenant}"},
     "pass": {"kind": "command", "run": ["/usr/bin/pass", "show", "{tenant}/{path}"]}}

A linked secret names its store before the colon. A store's `kind` defaults to its name. Runners never receive this
configuration.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import ssl
from collections.abc import Iterable, Iterator, Mapping
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, Any, Final
from urllib.parse import urlsplit

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import replace

from node.authorization.caller import DEFAULT_TENANT

STORE_NAME: Final = re.compile(r"[a-z][a-z0-9_-]{0,39}")
stores_max: Final = 64
_FILE_BYTES_MAX: Final = 1024 * 1024
ALL: Final = "*"
_TENANT: Final = "{tenant}"
_PLACEHOLDER: Final = re.compile(r"\{([a-z_]+)\}")
_NAMES: Final = re.compile(r"[\w-][\w.-]*(/[\w-][\w.-]*)*", re.ASCII)
_INHERITED: Final = ("HOME", "LANG", "LC_ALL", "PATH", "SSL_CERT_DIR", "SSL_CERT_FILE", "TMPDIR", "TZ")


class SecretStoresInvalid(Exception):
    """The file is invalid. The message says where and why, without revealing any value."""


class FromEnvironment(Struct, frozen=True, forbid_unknown_fields=True):
    """A value that is read from the node's environment at startup."""

    env: str


class _Store(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, tag_field="kind"):
    tenants: tuple[str, ...] = ()  # The tenants that may use the store, or `ALL`. Never empty after loading.
    # Per request. After that, the store counts as unavailable.
    timeout_s: Annotated[float, Meta(gt=0, le=300)] = 10.0
    remember_s: Annotated[float, Meta(ge=0, le=3600)] = 60.0  # How long static secrets are cached in memory.

    def serves(self, tenant: str) -> bool:
        return ALL in self.tenants or tenant in self.tenants


class VaultStore(_Store, frozen=True, tag="vault"):
    """The configuration of a Vault or OpenBao server."""

    address: str
    role: str = ""  # may have {tenant}, {workflow}, {step}; "": the default of the auth method
    auth_path: str = "jwt"
    namespace: str = ""
    ca_file: str = ""
    lease_s: Annotated[int, Meta(ge=2, le=86400)] = 60  # How long a lease outlives a node that dies.


class FileStore(_Store, frozen=True, tag="file"):
    """The configuration of a store that reads secrets from a directory."""

    folder: str | FromEnvironment  # always a string after loading

    @property
    def base(self) -> str:
        """The directory that contains the files of all tenants."""
        return os.path.normpath(str(self.folder).partition(_TENANT)[0])

    def folder_of(self, tenant: str) -> str:
        return str(self.folder).replace(_TENANT, tenant)


class CommandStore(_Store, frozen=True, tag="command"):
    """The configuration of a store that runs a program to get secrets."""

    run: Annotated[tuple[str, ...], Meta(min_length=1)]
    env: dict[str, str | FromEnvironment] = {}  # always strings after loading
    token: bool = False  # Pass the step's token on standard input.
    # Exit statuses that mean "unavailable": EX_UNAVAILABLE and EX_TEMPFAIL of sysexits.h.
    away_on: tuple[int, ...] = (69, 75)
    hidden: tuple[str, ...] = ()  # paths that it reads and that sandboxed steps must not see
    folder: str = ""  # working directory; defaults to that of the configuration file

    def environment(self) -> dict[str, str]:
        inherited = {name: os.environ[name] for name in _INHERITED if name in os.environ}
        return inherited | {name: str(value) for name, value in self.env.items()}

    @property
    def env_values(self) -> list[str]:
        """The values of the configured environment variables, which may include the program's credentials."""
        return [str(value) for value in self.env.values()]


SecretStoreConfig = VaultStore | FileStore | CommandStore
_KINDS: Final = ("vault", "file", "command")


def hidden_store_paths(stores: Iterable[SecretStoreConfig]) -> Iterator[str]:
    """Yield the paths of the stores that sandboxed steps must not see."""
    for store in stores:
        if isinstance(store, FileStore):
            yield store.base
        elif isinstance(store, CommandStore):
            yield from store.hidden


def fill_placeholders(text: str, **values: str) -> str:
    """Replace each `{name}` in the text with its value. Unknown names stay unchanged."""
    return _PLACEHOLDER.sub(lambda found: values.get(found[1], found[0]), text)


def read_stores(path: Path, environment: Mapping[str, str]) -> dict[str, SecretStoreConfig]:
    """Read the file, resolving relative paths against its directory. Raises `SecretStoresInvalid`."""
    try:
        with path.open("rb") as file:
            data = file.read(_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise SecretStoresInvalid(f"cannot be read: {error.strerror}") from error
    if len(data) > _FILE_BYTES_MAX:
        raise SecretStoresInvalid(f"has more than {_FILE_BYTES_MAX} bytes")
    try:
        text = data.decode("utf-16" if data[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig")
        found = msgspec.convert(
            json.loads(text, object_pairs_hook=_reject_duplicate_keys), dict[str, dict[str, Any]]
        )
    except UnicodeDecodeError:
        raise SecretStoresInvalid("is not valid UTF-8 text") from None
    except (ValueError, msgspec.ValidationError, RecursionError) as error:
        raise SecretStoresInvalid(f"is not a valid JSON object of stores: {error}") from None
    if len(found) > stores_max:
        raise SecretStoresInvalid(f"has {len(found)} stores (limit: stores_max={stores_max})")
    stores = {}
    for name, fields in found.items():
        try:
            stores[name] = _store(name, fields, path.absolute().parent, environment)
        except (SecretStoresInvalid, msgspec.ValidationError) as error:
            raise SecretStoresInvalid(f"{name[:60]}: {error}") from None
    _check_no_overlap({name: store for name, store in stores.items() if isinstance(store, FileStore)})
    return stores


def _reject_duplicate_keys(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for name, value in pairs:
        if name in found:
            raise SecretStoresInvalid(
                f"an object has the key {name[:60]!r} twice; give each store a unique name"
            )
        found[name] = value
    return found


def _store(
    name: str, fields: dict[str, Any], base_dir: Path, environment: Mapping[str, str]
) -> SecretStoreConfig:
    if not STORE_NAME.fullmatch(name):
        raise SecretStoresInvalid(
            "a store name must have up to 40 lowercase letters, digits, _ and -, and start with a letter"
        )
    if fields.get("kind", name) not in _KINDS:
        raise SecretStoresInvalid('"kind" must be vault, file or command')
    try:
        is_usable = b"\\u0000" not in os.fsencode(json.dumps(fields, ensure_ascii=False))
    except UnicodeEncodeError:
        is_usable = False
    if not is_usable:
        raise SecretStoresInvalid(
            "a string contains a character that is not allowed in file names on this system"
        )
    store: SecretStoreConfig = msgspec.convert({"kind": name} | fields, SecretStoreConfig)
    if "tenants" in fields and not store.tenants:
        raise SecretStoresInvalid(f'tenants is empty: list at least one tenant, or "{ALL}"')
    if isinstance(store, VaultStore):
        return _vault(store, base_dir)
    if isinstance(store, FileStore):
        if not store.folder:
            raise SecretStoresInvalid("folder is empty: set it to a folder that contains only the secrets")
        folder = os.path.normpath(base_dir / _resolve_value(store.folder, environment))
        _check_placeholders("folder", folder, "tenant")
        if any(_TENANT in part and part != _TENANT for part in folder.split("/")):
            raise SecretStoresInvalid(
                "{tenant} must be a complete folder name, so that two tenants cannot share a path"
            )
        return replace(store, folder=folder, tenants=store.tenants or _default_tenants([folder]))
    return _command(store, base_dir, environment)


def _vault(store: VaultStore, base_dir: Path) -> VaultStore:
    if find_spec("hvac") is None:
        raise SecretStoresInvalid(
            "Vault needs hvac: thaiyyal-node self python -m pip install 'thaiyyal-node[vault]'"
        )
    try:
        parts = urlsplit(store.address)
        is_address = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_address = False
    if not is_address or any(mark in store.address for mark in "?#@ "):
        raise SecretStoresInvalid("address must be a URL such as https://vault.example.com:8200")
    _check_placeholders("role", store.role, "tenant", "workflow", "step")
    auth_path, namespace = store.auth_path.strip("/").removeprefix("auth/"), store.namespace.strip("/")
    if not _NAMES.fullmatch(auth_path) or (namespace and not _NAMES.fullmatch(namespace)):
        raise SecretStoresInvalid("auth_path and namespace must be names separated by /")
    ca_file = store.ca_file and str(base_dir / store.ca_file)
    if ca_file:
        try:
            ssl.create_default_context(cafile=ca_file)
        except FileNotFoundError:
            raise SecretStoresInvalid(f"ca_file: there is no file {ca_file}") from None
        except ssl.SSLError:
            raise SecretStoresInvalid(f"ca_file: {ca_file} has no certificate in PEM form") from None
        except OSError as error:
            raise SecretStoresInvalid(f"ca_file: {ca_file} cannot be read: {error.strerror}") from None
    address = store.address.rstrip("/").removesuffix("/v1")
    tenants = store.tenants or (ALL,)  # Vault's own policies separate the tenants.
    return replace(
        store, address=address, auth_path=auth_path, namespace=namespace, ca_file=ca_file, tenants=tenants
    )


def _command(store: CommandStore, base_dir: Path, environment: Mapping[str, str]) -> CommandStore:
    program, *arguments = store.run
    found = shutil.which(str(base_dir / program) if "/" in program else program, path=environment.get("PATH"))
    if found is None or _PLACEHOLDER.search(program):
        raise SecretStoresInvalid(
            f'run: there is no program {program[:200]!r}; write ["PROGRAM", "ARGUMENT", …]'
        )
    if any(re.search(r"\{tenant\}[^/:]|\{path\}[^/:]*\{tenant\}", argument) for argument in arguments):
        raise SecretStoresInvalid(
            "run: {tenant} must be followed by / or : or end the argument, and be separated from {path} by / or :, so "
            "that two tenants cannot share a path"
        )
    if any(not name or "=" in name for name in store.env):
        raise SecretStoresInvalid("env: a variable name is empty or contains =")
    return replace(
        store,
        run=(str(Path(found).absolute()), *arguments),
        env={name: _resolve_value(value, environment) for name, value in store.env.items()},
        folder=os.path.normpath(base_dir / store.folder),
        hidden=tuple(os.path.normpath(base_dir / each) for each in store.hidden),
        tenants=store.tenants or _default_tenants(arguments),
    )


def _default_tenants(texts: Iterable[str]) -> tuple[str, ...]:
    """Return all tenants if a text contains `{tenant}`, and otherwise only the default tenant."""
    return (ALL,) if any(_TENANT in text for text in texts) else (DEFAULT_TENANT,)


def _resolve_value(value: str | FromEnvironment, environment: Mapping[str, str]) -> str:
    if isinstance(value, str):
        return value
    if not environment.get(value.env):
        raise SecretStoresInvalid(f"the environment variable {value.env} is not set")
    return environment[value.env]


def _check_placeholders(field: str, text: str, *known: str) -> None:
    for name in _PLACEHOLDER.findall(text):
        if name not in known:
            raise SecretStoresInvalid(
                f"{field} may have {', '.join(f'{{{each}}}' for each in known)}, not {{{name}}}"
            )


def _check_no_overlap(stores: Mapping[str, FileStore]) -> None:
    """Refuse nested directories that would let one store's tenants read another store's secrets."""
    for name, outer in stores.items():
        for other, inner in stores.items():
            is_same = outer.folder == inner.folder
            is_inside = Path(os.path.realpath(inner.base)).is_relative_to(os.path.realpath(outer.base))
            is_shared = _TENANT not in f"{outer.folder}{inner.folder}" and all(
                map(inner.serves, outer.tenants)
            )
            if is_inside and not is_same and not is_shared:
                raise SecretStoresInvalid(
                    f"{other}: its folder is inside the folder of {name}, whose tenants could read it"
                )
