"""`vault:` secret stores: Vault and OpenBao. The node has no login; each read logs in with the step's token.

    log in ──► which engine is it? ──► kv: read, log out
                                  └──► others: shorten the login's TTL, read ──► renew both … log out

Vault revokes a login's leases when the login ends. Logging out therefore revokes everything, and the leases of a
crashed node last at most `lease_s`. This module is imported only if such a store is declared, because hvac is an
optional dependency.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from typing import Any, Final

import hvac
import requests
from urllib3.util import create_urllib3_context

from node.authorization.evaluator import INLINE_WORKFLOW
from node.authorization.step_evaluator import StepPrincipal
from node.errors import ThaiyyalError
from node.features.secrets.locations import VAULT_SYSTEM_MOUNTS
from node.features.secrets.store import (
    FetchedSecret,
    SecretDenied,
    SecretMissing,
    SecretUnusable,
    StoreOutage,
    sanitize_message,
)
from node.system.daemon_threads import run_in_daemon_thread
from node.worker.broker.secret_stores import VaultStore, fill_placeholders
from thaiyyal._tls import VERIFY_FLAGS

log = logging.getLogger("thaiyyal.secrets")

renewals_max: Final = 16
"""The maximum number of concurrent renewals and revocations for one store. Further ones wait."""

_KV: Final = ("kv", "generic")
_RETRYABLE_STATUSES: Final = (408, 412, 429, 472, 473)  # besides 5xx: a lagging standby, or a quota
_KEYS_UNREACHABLE: Final = (
    "fetching keys",
    "error fetching jwks",
    "error getting provider",
    "keyset configuration error",
)


class VaultStoreReader:
    """A `SecretStoreReader` for Vault and OpenBao."""

    decides_by_step = True
    wants_token = True

    def __init__(self, name: str, config: VaultStore) -> None:
        self.name = name
        self.config = config
        self.renewals = asyncio.Semaphore(renewals_max)

    async def read(self, who: StepPrincipal, path: str, token: str) -> FetchedSecret:
        if path.split("/")[0].lower() in VAULT_SYSTEM_MOUNTS:
            raise _system_path_error()
        return await run_in_daemon_thread(lambda: self._read(who, path, token))

    def _read(self, who: StepPrincipal, path: str, token: str) -> FetchedSecret:
        config = self.config
        with contextlib.closing(_VaultSession(config)) as session:
            role = fill_placeholders(
                config.role, tenant=who.tenant, workflow=who.workflow or INLINE_WORKFLOW.name, step=who.step
            )
            login = session.log_in(role, token)
            try:
                fetched = self._read_as(session, path, is_renewable=bool(login.get("renewable")))
            except (StoreOutage, ThaiyyalError) as error:
                if not (isinstance(error, StoreOutage) and error.is_whole):
                    session.log_out()
                raise
            if fetched.lease is None:
                session.log_out()
            return fetched

    def _read_as(self, session: _VaultSession, path: str, *, is_renewable: bool) -> FetchedSecret:
        mount = _required_object(session.request("GET", f"sys/internal/ui/mounts/{path}"), "data")
        if mount.get("type") in _KV:
            if (mount.get("options") or {}).get("version") != "2":
                return FetchedSecret(_required_object(session.request("GET", path), "data"))
            return FetchedSecret(
                _required_object(
                    _required_object(session.request("GET", _kv2_path(path, mount)), "data"), "data"
                )
            )
        if _is_system_path(path, mount):
            raise _system_path_error()
        lease = _Lease(self, session.token, is_renewable)
        if is_renewable:
            try:
                lease.renew(session)
            except SecretDenied as error:
                advice = "its role needs the policy `default`, which allows renewing and revoking the login"
                raise SecretDenied(f"{error.message}; {advice}") from None
        body = session.request("GET", path)
        value = _required_object(body, "data")
        if not body.get("lease_id"):
            return FetchedSecret(value)
        lease.id = body["lease_id"] if body.get("renewable") else ""
        return FetchedSecret(value, lease)


class _Lease:
    """A Vault login and the secret that it leased. It exists only in memory."""

    def __init__(self, store: VaultStoreReader, token: str, is_renewable: bool) -> None:
        self._store = store
        self._token = token
        self._is_renewable = is_renewable  # a batch token can be neither renewed nor revoked
        self.id = ""  # the lease id, if the lease is renewable

    def renew(self, session: _VaultSession) -> float:
        """Make the login and the lease expire in `lease_s`, even if that shortens them. Return the granted seconds."""
        seconds = self._store.config.lease_s
        granted = [seconds]
        if self._is_renewable:
            body = session.request("POST", "auth/token/renew-self", increment=seconds)
            granted.append(_required_object(body, "auth").get("lease_duration") or 1)
        if self.id:
            body = session.request("PUT", "sys/leases/renew", lease_id=self.id, increment=seconds)
            granted.append(body.get("lease_duration") or 1)
        return min(granted)

    async def keep_alive(self) -> None:
        pause_s = self._store.config.lease_s / 3
        while True:
            try:
                pause_s = await self._call(self.renew) / 3
            except StoreOutage as error:
                self._warn("could not renew a lease; will retry", error.text)
                pause_s = min(pause_s, 2.0)
            except ThaiyyalError as error:
                self._warn("stopped renewing a lease", error.message)
                return
            await asyncio.sleep(pause_s)

    async def revoke(self) -> None:
        try:
            await self._call(self._end)
        except (StoreOutage, ThaiyyalError) as error:
            self._warn("could not revoke a lease; it remains valid until it expires", str(error))

    def _end(self, session: _VaultSession) -> float:
        try:
            session.request("POST", "auth/token/revoke-self")
        except SecretDenied:
            if not self.id:
                raise
            session.request("PUT", "sys/leases/renew", lease_id=self.id, increment=1)
        return 0.0

    async def _call(self, work: Any) -> float:
        def call() -> float:
            with contextlib.closing(_VaultSession(self._store.config, self._token)) as session:
                return float(work(session))

        async with self._store.renewals:
            return await run_in_daemon_thread(call)

    def _warn(self, text: str, reason: str) -> None:
        extra = {
            "event": "secrets.lease_failed",
            "store": self._store.name,
            "reason": sanitize_message(reason, self.id),
        }
        log.warning(text, extra=extra)


class _RejectPlainHttp(requests.adapters.HTTPAdapter):
    def send(self, *_: Any, **__: Any) -> requests.Response:
        raise StoreOutage("redirects to a URL without TLS: check its `api_addr`", is_whole=True)


class _HttpsAdapter(requests.adapters.HTTPAdapter):
    def init_poolmanager(self, *arguments: Any, **options: Any) -> None:
        context = create_urllib3_context(verify_flags=VERIFY_FLAGS)  # `Session.verify` adds the CAs.
        super().init_poolmanager(*arguments, **options, ssl_context=context)


class _VaultSession:
    """An HTTP session for one thread. It ignores the node's environment: VAULT_TOKEN, proxies and .netrc."""

    def __init__(self, config: VaultStore, token: str = "") -> None:
        self._config = config
        self._session = requests.Session()
        self._session.trust_env = False
        self._session.verify = config.ca_file or True
        self._session.mount("https://", _HttpsAdapter())
        if config.address.lower().startswith("https:"):  # a standby's redirect must not expose the tokens
            self._session.mount("http://", _RejectPlainHttp())
        self._adapter = hvac.adapters.RawAdapter(
            base_uri=config.address,
            token=token,
            verify=self._session.verify,
            timeout=config.timeout_s,
            session=self._session,
            namespace=config.namespace or None,
            ignore_exceptions=True,
        )

    @property
    def token(self) -> str:
        return str(self._adapter.token)

    def close(self) -> None:
        self._session.close()

    def log_in(self, role: str, jwt: str) -> dict[str, Any]:
        fields = {"role": role} if role else {}
        try:
            login = _required_object(
                self.request("POST", f"auth/{self._config.auth_path}/login", jwt=jwt, **fields), "auth"
            )
        except (SecretDenied, SecretMissing) as error:
            message = sanitize_message(error.message, jwt)
            if any(phrase in message for phrase in _KEYS_UNREACHABLE):
                raise StoreOutage(f"cannot fetch the cluster's keys: {message}", is_whole=True) from None
            raise SecretDenied(f"the step cannot log in{f' as {role}' if role else ''}: {message}") from None
        self._adapter.token = str(login.get("client_token"))
        return login

    def log_out(self) -> None:
        with contextlib.suppress(StoreOutage, ThaiyyalError):  # on failure, the login simply expires
            self.request("POST", "auth/token/revoke-self")

    def request(self, method: str, path: str, **fields: Any) -> dict[str, Any]:
        """Send a request and return its JSON. Raises StoreOutage, SecretDenied, SecretMissing or SecretUnusable."""
        is_secret_path = not path.startswith(("auth/", "sys/"))
        try:
            response = self._adapter.request(method, f"v1/{path}", json=fields or None)
        except requests.Timeout:
            text = f"has not answered within {self._config.timeout_s:g} s"
            raise StoreOutage(text, is_whole=not is_secret_path) from None
        except requests.exceptions.SSLError:
            raise StoreOutage("has no certificate that this node trusts (`ca_file`)", is_whole=True) from None
        except OSError:  # includes the exceptions of `requests`
            raise StoreOutage("cannot be reached", is_whole=True) from None
        status = response.status_code
        try:
            body = response.json() if response.content else {}
        except ValueError, RecursionError:
            body = None
        if not isinstance(body, dict):
            if is_secret_path and status == 200:  # for example `pki/ca/pem`
                raise SecretUnusable("the secret at that path has no fields: Vault returns it as a file")
            raise StoreOutage(f"answers {status} with a body that is not a Vault response", is_whole=True)
        if 200 <= status < 300:
            return body
        message = sanitize_message("; ".join(map(str, body.get("errors") or ())), self.token)
        message = message.removeprefix("1 error occurred: * ")
        if status == 503 and "sealed" in message:
            raise StoreOutage("is sealed", is_whole=True)
        # 500 affects one engine only, for example its database
        if status >= 500 or status in _RETRYABLE_STATUSES:
            raise StoreOutage(f"answers {status}: {message}", is_whole=status > 500)
        if status == 404:
            raise SecretMissing(message or "there is nothing at that path")
        raise SecretDenied(message or f"it answers {status}")


def _required_object(body: dict[str, Any], name: str) -> dict[str, Any]:
    found = body.get(name)
    if not isinstance(found, dict):
        raise SecretMissing("there is nothing at that path")
    return found


def _kv2_path(path: str, mount: dict[str, Any]) -> str:
    """Return the API path of a KV version 2 secret.

    `path` may be written as for `vault kv get`, or with the API's `data/`. A namespace may precede the mount.
    """
    before, at, rest = f"/{path}".partition(f"/{mount.get('path')}")
    if not rest:
        raise SecretMissing("that path is a secrets engine, not a secret")
    return f"{before}{at}data/{rest.removeprefix('data/')}"[1:]


def _is_system_path(path: str, mount: dict[str, Any]) -> bool:
    """Return whether a path is one of Vault's system paths, even inside a namespace."""
    at = str(mount.get("path"))
    before = f"/{path}/".partition(f"/{at}")[0]
    return not VAULT_SYSTEM_MOUNTS.isdisjoint([at.split("/")[0], *before.split("/")])


def _system_path_error() -> SecretDenied:
    return SecretDenied("that path is internal to Vault, and has no secrets for steps")
