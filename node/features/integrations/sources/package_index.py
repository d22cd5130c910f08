"""Builds, resolves and downloads wheels with uv and a package index.

The index URL and password stay on this machine, and never appear in uv's arguments or in messages.
"""

from __future__ import annotations

import base64
import http.client
import json
import netrc
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import tomllib
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import unquote, urlsplit

from packaging.utils import canonicalize_name, parse_wheel_filename

from node.disk import sha256_of
from node.features.integrations.packages.machines import MachineKind
from node.features.integrations.packages.state import wheel_bytes_max
from node.features.integrations.packages.wheel_selection import PROVIDED_BY_HOST
from node.features.integrations.sources.errors import SourceUnusable, WheelResolutionError, WheelsUnavailable
from node.features.integrations.sources.index_settings import read_pip_settings, uv_configured_indexes
from node.features.integrations.sources.repacking import RequirementRule, repack

_INDEX_VARIABLES: Final = ("UV_DEFAULT_INDEX", "UV_INDEX_URL", "PIP_INDEX_URL")
_EXTRA_INDEX_VARIABLES: Final = ("UV_INDEX", "UV_EXTRA_INDEX_URL")
_PATH_VARIABLES: Final = ("SSL_CERT_FILE", "SSL_CERT_DIR", "NETRC", "UV_CONFIG_FILE", "UV_DEFAULT_INDEX")
_PROJECT_VARIABLES: Final = ("UV_PROJECT", "UV_WORKING_DIR", "UV_FROZEN", "UV_LOCKED", "UV_COMPILE_BYTECODE")
_INDEX_SETTINGS: Final = ("index", "index-url", "extra-index-url", "no-index")
_ACCESS_HINT: Final = (
    "put credentials in UV_INDEX_NAME_USERNAME and UV_INDEX_NAME_PASSWORD, the URL or ~/.netrc, and name a private "
    "CA in SSL_CERT_FILE"
)
_TRUE: Final = ("1", "true", "yes", "on")
_GLIBCS: Final = (17, 28, *range(31, 41))  # The glibc minor versions that uv supports.
_UV_TIMEOUT_S: Final = 900.0
_READ_TIMEOUT_S: Final = 60.0


class LockedWheel(NamedTuple):
    """A wheel listed in a pylock.toml. `sha256` is empty if the index provides no hash."""

    name: str
    version: str
    file: str
    url: str
    sha256: str


def read_lock(text: str, folder: Path) -> list[LockedWheel]:
    """Return the wheels in a pylock.toml whose paths are relative to `folder`. Raises `ValueError`."""
    found = []
    try:
        for package in tomllib.loads(text)["packages"]:
            for each in [package["archive"]] if "archive" in package else package.get("wheels", ()):
                url = each.get("url") or (folder / each["path"]).resolve().as_uri()
                file = Path(each.get("name") or unquote(urlsplit(url).path)).name
                name, version, _, _ = parse_wheel_filename(file)
                found.append(
                    LockedWheel(name, str(version), file, url, each.get("hashes", {}).get("sha256", ""))
                )
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"it does not follow PEP 751 ({error})") from None
    return found


@dataclass(frozen=True)
class PackageIndex:
    """A package index, accessed through uv.

    Without `url`, the index comes from the environment, uv's settings or pip's settings, or is PyPI. `scratch` is a
    directory for temporary files.
    """

    scratch: Path
    url: str | None = field(default=None, repr=False)
    is_off: bool = False
    note: Callable[[str], object] = lambda text: None
    """Receives progress messages."""
    waiting_for: Callable[[str], AbstractContextManager[object]] = nullcontext
    """Wraps each slow operation, and receives its description."""
    settings: Mapping[str, Any] = field(default_factory=dict, repr=False)
    """A project's `[tool.uv]` table, with absolute paths."""
    is_locked: bool = False
    """Whether a lock file has already selected the indexes."""
    original_hashes: dict[Path, str] = field(default_factory=dict)
    """The hash that uv has verified, for each wheel that was zipped again."""

    def build(self, project: Path) -> Path:
        """Build a wheel from a folder with a pyproject.toml. Raises `WheelsUnavailable` on failure."""
        built = self.scratch / "built"
        self.uv(
            f"cannot build {project}", "build", "--wheel", "--out-dir", str(built), str(project.resolve())
        )
        return next(built.glob("*.whl"))

    def resolve(
        self,
        requirement: str,
        machine: MachineKind,
        *,
        constraints: Sequence[str],
        preferred: Sequence[str],
        folders: Sequence[Path],
    ) -> list[LockedWheel]:
        """Return the best wheel of each dependency for the machine, using the `preferred` pins where possible.

        Raises `WheelResolutionError`, or `WheelsUnavailable` if the index cannot be used.
        """
        for name, lines in (("wanted.txt", [requirement]), ("constraints.txt", constraints)):
            (self.scratch / name).write_text("\n".join(lines))
        lock = self.compile(machine, preferred, folders, "wanted.txt", "--constraints", "constraints.txt")
        best: dict[str, LockedWheel] = {}
        for each in sorted(read_lock(lock, self.scratch), key=lambda each: machine.rank_of(each.file)):
            best.setdefault(each.name, each)
        return list(best.values())

    def compile(
        self,
        machine: MachineKind,
        preferred: Sequence[str],
        folders: Sequence[Path],
        *arguments: str,
        requirements: Sequence[str] = (),
    ) -> str:
        """Run `uv pip compile`, and return its pylock.toml. The input `pyproject.toml` lists `requirements`."""
        (self.scratch / "given.txt").write_text(f"{PROVIDED_BY_HOST}; python_version < '3'")
        lock = self.scratch / "pylock.toml"
        lock.write_text(_seed_lock(preferred))
        self.uv(
            f"no wheels were found for {machine.name}",
            *(
                "pip",
                "compile",
                "--overrides",
                "given.txt",
                "--output-file",
                lock.name,
                "--only-binary",
                ":all:",
            ),
            *arguments,
            *_target_options(machine),
            *(f"--find-links={each.resolve().as_uri()}" for each in folders),
            requirements=requirements,
        )
        return lock.read_text("utf-8")

    def fetch_with_uv(
        self, packages: Sequence[Mapping[str, Any]], machine: MachineKind, rule: RequirementRule | None = None
    ) -> list[Path]:
        """Let uv download or build these entries of a pylock.toml, each with one file, and return their wheels.

        uv verifies their hashes. Raises `WheelsUnavailable`.
        """
        work = Path(tempfile.mkdtemp(dir=self.scratch))
        lock = {"lock-version": "1.0", "created-by": "uv", "packages": packages}
        (work / "pylock.toml").write_text(_toml_text(lock), "utf-8")
        self.uv(
            f"the libraries for {machine.name} cannot be downloaded or built",
            *("pip", "install", "--requirements", str(work / "pylock.toml"), "--target", str(work / "site")),
            *("--link-mode=symlink", "--no-compile-bytecode", *_target_options(machine)),
            # uv would otherwise reuse a build for as long as its pyproject.toml is unchanged.
            *(f"--reinstall-package={each['name']}" for each in packages if "directory" in each),
        )
        wheels = []
        links = {
            canonicalize_name(each.parent.name.partition("-")[0]): each
            for each in work.glob("site/*.dist-info/WHEEL")
        }
        for package in packages:
            if not (link := links.get(package["name"])) or not link.is_symlink():
                raise WheelsUnavailable(
                    f"uv did not link {package['name']} into {work}, which must support symbolic links"
                )
            listed = next(iter(package.get("wheels", ())), {})
            # The link leads to the unchanged content of the wheel in uv's cache.
            wheels.append(repack(link.resolve().parent, self.scratch, listed.get("name", ""), rule))
            self.original_hashes[wheels[-1]] = listed.get("hashes", {}).get("sha256", "")
        return wheels

    def fetch(self, wheel: LockedWheel, machine: MachineKind) -> Path:
        """Download a wheel and verify it against the index's hash. Raises `WheelsUnavailable` on failure.

        A direct download is tried first, because it retains the hash that lock files and stored versions list.
        """
        address = urlsplit(wheel.url)
        path = Path(unquote(address.path)) if address.scheme == "file" else self.scratch / wheel.file
        if not path.exists():
            try:
                path.write_bytes(self._download(wheel))
            except (OSError, ValueError, http.client.HTTPException):  # uv knows more ways to log in.
                hashes = {"sha256": wheel.sha256} if wheel.sha256 else {}
                listed = {"name": wheel.file, "url": wheel.url, "hashes": hashes}
                return self.fetch_with_uv(
                    [{"name": wheel.name, "version": wheel.version, "wheels": [listed]}], machine
                )[0]
        if wheel.sha256 and (found := self.original_hashes.get(path) or sha256_of(path)) != wheel.sha256:
            text = f"{wheel.file} has the SHA-256 hash {found}, but the package index lists {wheel.sha256}"
            raise WheelsUnavailable(f"{text}. Nothing was added. Contact the operator of the index")
        return path

    def _download(self, wheel: LockedWheel) -> bytes:
        address = urlsplit(wheel.url)
        if address.scheme not in ("http", "https"):
            raise ValueError("its URL does not use http or https")
        bare = address._replace(netloc=address.netloc.rpartition("@")[2]).geturl()
        request = urllib.request.Request(bare, headers={"User-Agent": "thaiyyal-node"})  # noqa: S310 - checked above
        if login := self._credentials(wheel.url):
            request.add_unredirected_header(
                "Authorization", f"Basic {base64.b64encode(login.encode()).decode()}"
            )
        context = ssl.create_default_context()
        if self._pip_ca:
            context.load_verify_locations(self._pip_ca)
        proxies = urllib.request.ProxyHandler(self._pip_proxies | urllib.request.getproxies())
        opener = urllib.request.build_opener(proxies, urllib.request.HTTPSHandler(context=context))
        with (
            self.waiting_for("the package index to send the wheels"),
            opener.open(request, timeout=_READ_TIMEOUT_S) as response,
        ):
            content: bytes = response.read(wheel_bytes_max + 1)
        if len(content) > wheel_bytes_max:
            raise WheelsUnavailable(
                f"{wheel.file} is larger than {wheel_bytes_max} bytes (limit: wheel_bytes_max)"
            )
        return content

    def _credentials(self, url: str) -> str:
        """Return `user:password` for a URL. An index's credentials are sent only to that index's own origin."""
        target = urlsplit(url)
        for each in map(urlsplit, [*self._all_urls(), *uv_configured_indexes(), url]):
            if each.username and (each.scheme, each.hostname, each.port) == (
                target.scheme,
                target.hostname,
                target.port,
            ):
                return f"{unquote(each.username)}:{unquote(each.password or '')}"
        with suppress(OSError, netrc.NetrcParseError):
            if found := netrc.netrc(os.environ.get("NETRC")).hosts.get(target.hostname or ""):
                return f"{found[0]}:{found[2]}"
        return ""

    @cached_property
    def _pip(self) -> dict[str, str]:
        """pip's settings. Its package sources are omitted if `url` or uv's own settings select an index."""
        settings = read_pip_settings()
        uv_variables = (*_INDEX_VARIABLES[:2], *_EXTRA_INDEX_VARIABLES)
        has_own = self.is_locked or any(
            key in each for each in (self.settings, self.settings.get("pip", ())) for key in _INDEX_SETTINGS
        )
        if self.url or has_own or any(map(os.environ.get, uv_variables)) or uv_configured_indexes():
            return {name: settings[name] for name in ("cert", "proxy") if name in settings}
        return settings

    @property
    def _pip_ca(self) -> str:
        path = os.path.expanduser(self._pip.get("cert", ""))
        return path if os.path.isfile(path) else ""

    @property
    def _pip_proxies(self) -> dict[str, str]:
        return dict.fromkeys(("http", "https"), self._pip["proxy"]) if "proxy" in self._pip else {}

    def _pip_variables(self) -> dict[str, str]:
        """Return the environment variables that pass pip's settings on to uv."""
        links = [
            each if "://" in each else os.path.abspath(each)
            for each in map(os.path.expanduser, self._pip.get("find-links", "").split())
            if "://" in each or os.path.exists(each)  # pip ignores a missing folder, but uv would fail.
        ]
        variables = {
            "UV_EXTRA_INDEX_URL": " ".join(self._pip.get("extra-index-url", "").split()),
            "UV_FIND_LINKS": os.environ.get("UV_FIND_LINKS") or ",".join(links),
        }
        own_proxies = urllib.request.getproxies()
        variables |= {
            f"{name}_proxy": url for name, url in self._pip_proxies.items() if name not in own_proxies
        }
        if self._pip_ca:  # uv reads only one file, so pip's CA is joined with the default ones.
            bundle = self.scratch / "ca.pem"
            files = filter(None, (ssl.get_default_verify_paths().cafile, self._pip_ca))
            bundle.write_bytes(b"\n".join(Path(each).read_bytes() for each in files))
            variables["SSL_CERT_FILE"] = str(bundle)
        return {name: value for name, value in variables.items() if value}

    def _default_url(self) -> str:
        from_variables = next(filter(None, map(os.environ.get, _INDEX_VARIABLES[:2])), "")
        return self.url or from_variables or self._pip.get("index-url", "")

    def _all_urls(self) -> list[str]:
        """Return every index URL that uv receives, without its optional `name=` prefix."""
        extra = [each for name in _EXTRA_INDEX_VARIABLES for each in os.environ.get(name, "").split()]
        extra += self._pip.get("extra-index-url", "").split()
        given = [self.url] if self.url else [self._default_url(), *extra]
        return [re.sub(r"^[\w.-]+=", "", each) for each in given if each]

    def _project_variables(self) -> dict[str, str]:
        """Return variables for the project's indexes, if the environment stops uv from reading `settings`."""
        if not (os.environ.get("UV_NO_CONFIG") or os.environ.get("UV_CONFIG_FILE")):
            return {}
        variables = {"UV_INDEX": os.environ.get("UV_INDEX", "")}
        for index in (each for each in self.settings.get("index", ()) if not each.get("explicit")):
            name = "UV_DEFAULT_INDEX" if index.get("default") else "UV_INDEX"
            value = "=".join(filter(None, (index.get("name"), index.get("url"))))
            variables[name] = f"{variables.get(name, '')} {value}".strip()
        return {name: value for name, value in variables.items() if value}

    def uv(self, failure: str, *arguments: str, requirements: Sequence[str] = ()) -> None:
        """Run uv in `scratch`, as a project with `settings` and `requirements`. Raises `WheelsUnavailable`."""
        project = {"name": "your-code", "version": "0", "dependencies": requirements}
        tool = {"uv": {**self.settings, "workspace": {}}}
        (self.scratch / "pyproject.toml").write_text(_toml_text({"project": project, "tool": tool}), "utf-8")
        remote = [url for each in self.settings.get("index", ()) if ":" in (url := str(each.get("url")))]
        if not all(
            map(_is_valid_index_url, [*self._all_urls(), *remote])
        ):  # uv's own error would reveal the password.
            raise SourceUnusable(
                "the URL of the package index is invalid: write https://USER:PASSWORD@HOST/simple, with %2F, %3F, "
                "%23 and %20 for /, ?, # and a space in the password"
            )
        left_out = (*_INDEX_VARIABLES, *_PROJECT_VARIABLES, *(_EXTRA_INDEX_VARIABLES if self.url else ()))
        environment = {name: value for name, value in os.environ.items() if name not in left_out}
        environment |= self._pip_variables() | self._project_variables()
        is_cached = environment.get("UV_NO_CACHE", "").lower() not in _TRUE and not self.settings.get(
            "no-cache"
        )
        if not is_cached or not _has_uv_cache():  # `fetch_with_uv` reads the cache after uv has ended.
            environment |= {"UV_NO_CACHE": "0", "UV_CACHE_DIR": str(self.scratch / "cache")}
        if self._default_url():
            environment["UV_DEFAULT_INDEX"] = self._default_url()
        for name in _PATH_VARIABLES:  # uv runs in another folder
            if os.path.exists(environment.get(name, "")):
                environment[name] = os.path.abspath(environment[name])
        command = [
            _find_uv(),
            *arguments,
            "--python",
            sys.executable,
            "--no-python-downloads",
            "--color=never",
        ]
        is_off = self.is_off or self._pip.get("no-index", "").lower() in _TRUE
        command += ["--no-index"] * is_off + ["--no-config"] * bool(
            self.url and not self.settings and not self.is_locked
        )
        try:
            with self.waiting_for("uv to resolve or build the package"):
                done = subprocess.run(  # noqa: S603
                    command,
                    cwd=self.scratch,
                    env=environment,
                    stdin=subprocess.DEVNULL,
                    capture_output=True,
                    text=True,
                    timeout=_UV_TIMEOUT_S,
                )
        except subprocess.TimeoutExpired:
            raise WheelsUnavailable(f"{failure}: uv did not finish within {_UV_TIMEOUT_S:g} s") from None
        if (
            "during settings discovery" in done.stderr
        ):  # uv goes on without them, and so with the public index.
            report = without_credentials(done.stderr.partition("during settings discovery:")[2]).strip()
            reason = re.sub(r"(?m)^\s*(\d* *\||TOML parse error).*\n", "", report).strip().partition("\n")[0]
            raise SourceUnusable(f"the project's uv settings are invalid. uv reports: {reason[:1000]}")
        if done.returncode:
            stderr = "\n".join(line for line in done.stderr.splitlines() if not line.startswith("warning:"))
            stderr = without_credentials(stderr)[-3000:]
            # A network error must not cause a platform to be skipped.
            if "Failed to fetch" in stderr or "authentication credentials" in stderr:
                text = f"cannot reach the package index. uv reports:\n{stderr}"
                raise WheelsUnavailable(text, f"\nCheck its URL; {_ACCESS_HINT}.")
            raise WheelResolutionError(f"{failure}. uv reports:\n{stderr}")


def without_credentials(text: str) -> str:
    """Remove the user name and password from each URL in a text."""
    return re.sub(r"""(?<=://)(?:[^\s"/]*|[^\s"/]*:(?!\d+/)[^\s"]*?)@""", "", text)


def _toml_text(table: Mapping[str, Any]) -> str:
    def text(value: Any) -> str:
        if isinstance(value, Mapping):
            return "{" + ", ".join(f"{text(key)} = {text(each)}" for key, each in value.items()) + "}"
        if isinstance(value, list | tuple):
            return f"[{', '.join(map(text, value))}]"
        return json.dumps(value, ensure_ascii=False, default=lambda moment: moment.isoformat())

    return "".join(f"{key} = {text(value)}\n" for key, value in table.items())


def _target_options(machine: MachineKind) -> tuple[str, ...]:
    return ("--python-version", machine.python, "--python-platform", uv_platform(machine.platform))


def _is_valid_index_url(text: str) -> bool:
    """Return whether the text is a folder, or a URL whose credentials are unambiguously delimited."""
    try:
        parts = urlsplit(text)
        is_remote = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False
    if not is_remote:
        return parts.scheme == "file" or os.path.isdir(text)
    is_cut = "@" in parts.query + parts.fragment or re.search("[^/]@", parts.path)
    return " " not in parts.netloc and not is_cut


def _seed_lock(pins: Sequence[str]) -> str:
    """Return a lock file with the given pins. uv prefers the versions that its output file already has."""
    rows = [dict(zip(("name", "version"), pin.split("=="), strict=True)) for pin in dict.fromkeys(pins)]
    return _toml_text({"lock-version": "1.0", "created-by": "uv", "packages": rows})


def uv_platform(platform: str) -> str:
    """Convert a wheel platform tag to uv's name for the platform."""
    found = re.fullmatch(r"([a-z]+)_(?:\d+_(\d+)_)?(\w+)", platform)
    if found is None:
        return platform
    system, minor, processor = found[1], int(found[2] or 0), found[3].replace("arm64", "aarch64")
    if system == "manylinux":
        return f"{processor}-manylinux_2_{max((each for each in _GLIBCS if each <= minor), default=17)}"
    return f"{processor}-" + {"macosx": "apple-darwin", "musllinux": "unknown-linux-musl"}.get(
        system, "unknown-linux-gnu"
    )


def _has_uv_cache() -> bool:
    """Return whether uv can write to its cache, which it cannot in a container with a read-only home directory."""
    if os.environ.get("UV_CACHE_DIR"):
        return True
    folder = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "uv").absolute()
    return os.access(next(filter(os.path.exists, (folder, *folder.parents))), os.W_OK)


def _find_uv() -> str:
    with suppress(ImportError, FileNotFoundError):
        from uv import find_uv_bin

        return find_uv_bin()
    if found := shutil.which("uv"):
        return found
    raise SourceUnusable(
        "uv is missing, although it is a dependency of this program. Reinstall the program with its dependencies, or "
        "name a folder that contains all the wheels"
    )
