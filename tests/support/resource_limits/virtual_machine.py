"""Runs a module of this checkout in an emulated machine with Debian's kernel, cgroup v2 and only loopback.

The machine holds all files in memory, at the same paths as on the host. The module runs as an ordinary user, in a
cgroup that is delegated to that user as with systemd's `Delegate=yes`.
"""

from __future__ import annotations

import compileall
import os
import re
import shutil
import stat
import subprocess
import sys
import sysconfig
from collections.abc import Iterable, Iterator
from importlib import metadata
from pathlib import Path
from typing import BinaryIO

from packaging.requirements import Requirement

ROOT = Path(__file__).resolve().parents[3]
DELEGATED_CGROUP = Path("/sys/fs/cgroup/given")
_PACKAGES = ("cli", "gossip", "node", "raft", "thaiyyal", "tests/support/resource_limits")
# The clock counts instructions, so timeouts do not depend on the host's load.
_OWN_CLOCK = ("-icount", "shift=0,sleep=off")
_KERNEL_OPTIONS = (
    "console=ttyS0 loglevel=1 panic=-1 "
    # Disable unneeded features that slow down the boot.
    "mitigations=off nokaslr init_on_alloc=0 cryptomgr.notests audit=0 lsm=capability "
    "initcall_blacklist=tracer_init_tracefs,trace_eval_init,init_kprobe_trace,slab_sysfs_init,load_system_certificate_list"
)
_UNUSED = {"test", "site-packages", "dist-packages", "idlelib", "lib2to3", "ensurepip", "static"}
_INIT = """#!/bin/busybox sh
/bin/busybox mkdir -p /box /proc /sys /dev /scratch
/bin/busybox --install -s /box
export PATH=/box HOME=/scratch TMPDIR=/scratch LANG=C.UTF-8
mount -t proc proc /proc; mount -t sysfs sysfs /sys; mount -t devtmpfs dev /dev; mount -t tmpfs tmp /scratch
mount -t cgroup2 groups /sys/fs/cgroup
ip link set lo up
echo '+cpu +memory +pids' > /sys/fs/cgroup/cgroup.subtree_control
mkdir {given}
echo $$ > {given}/cgroup.procs
(cd {given}; chown user . cgroup.procs cgroup.subtree_control cgroup.threads)
{python} -I -S -c 'import os; os.setxattr("{given}", "user.delegate", b"1")'
cd {root}
su user -s /box/sh -c 'PATH=/box {python} -m {command}'
echo "ended with $?"
poweroff -f
"""


def kernel() -> Path | None:
    return max(
        (each for each in Path("/boot").glob("vmlinuz-*-cloud-amd64") if os.access(each, os.R_OK)),
        default=None,
    )


def unavailable_reason() -> str:
    """Return the reason why the virtual machine cannot run here, or "" if it can."""
    if os.uname().machine != "x86_64":
        return "its Python would be this machine's, which is no x86_64"
    if not (shutil.which("qemu-system-x86_64") and shutil.which("busybox") and kernel()):
        return "not installed (Debian: qemu-system-x86, linux-image-cloud-amd64, busybox-static)"
    return ""


def run(command: str, folder: Path, *, memory_mib: int, timeout_s: float, files: list[Path]) -> str:
    """Run `python -m COMMAND` in the machine, assert that it succeeds, and return its output."""
    archive = folder / "files.cpio"
    with archive.open("wb") as file:
        _pack(_Archive(file), command, files)
    machine = ["qemu-system-x86_64", "-accel", "tcg", "-cpu", "qemu64", "-m", str(memory_mib)]
    machine += _OWN_CLOCK
    machine += ["-nodefaults", "-nic", "none", "-display", "none", "-serial", "stdio", "-no-reboot"]
    machine += ["-kernel", str(kernel()), "-initrd", str(archive)]
    machine += ["-append", _KERNEL_OPTIONS]
    try:
        done = subprocess.run(
            machine, stdin=subprocess.DEVNULL, capture_output=True, timeout=timeout_s, check=False
        )
    except subprocess.TimeoutExpired as error:
        raise AssertionError(f"it has not ended:\n{(error.stdout or b'').decode(errors='replace')}") from None
    finally:
        archive.unlink()
    said = (done.stdout + done.stderr).decode(errors="replace").replace("\r", "")
    assert "\nended with 0\n" in f"\n{said}", said
    return said


def files_for_node() -> list[Path]:
    """Return the files that `run` needs for a node: the standard library, checkout, dependencies and test helpers."""
    for package in _PACKAGES:  # Compiling in the machine would take minutes.
        compileall.compile_dir(ROOT / package, quiet=2)
    files = [
        Path(sys.executable).with_name("thaiyyal-node"),
        *imported_by("tests.support.nodes.node_process"),
    ]
    for folder in (Path(sysconfig.get_path("stdlib")), *(ROOT / package for package in _PACKAGES)):
        files += _below(folder)
    for distribution in _with_requirements(["thaiyyal-node"]):
        files += [Path(str(distribution.locate_file(name))) for name in distribution.files or ()]
    return files


def imported_by(*modules: str) -> list[Path]:
    """Return only the files that these modules import, for `run`. Unpacking files is most of the boot time."""
    code = "import sys; sys.set_lazy_imports_filter(lambda *_: False)\n"  # Load lazy imports too.
    code += f"import runpy, {', '.join(modules)}\nfor each in list(sys.modules.values()):\n"
    code += "    print(getattr(each, '__file__', None) or '')\n"
    code += "    print(getattr(getattr(each, '__spec__', None), 'cached', None) or '')"
    said = subprocess.run([sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=True)
    return [Path(line) for line in said.stdout.splitlines() if line]


def _pack(archive: _Archive, command: str, files: list[Path]) -> None:
    # The loader needs its cache to find libraries outside the default folders.
    files = [Path(sys.executable), Path(sys.prefix, "pyvenv.cfg"), Path("/etc/ld.so.cache"), *files]
    files = [each for each in files if each.exists()]
    programs = [sys.executable, *(str(each) for each in files if each.suffix == ".so")]
    linked = subprocess.run(["ldd", *programs], capture_output=True, text=True, check=False).stdout
    for path in (*files, *map(Path, re.findall(r"(/\S+) \(0x", linked))):
        archive.add(path)
    archive.put(Path("/bin/busybox"), Path(shutil.which("busybox") or "").read_bytes())
    archive.put(Path("/etc/passwd"), b"root:x:0:0::/:/box/sh\nuser:x:1000:1000::/scratch:/box/sh\n")
    archive.put(Path("/etc/group"), b"root:x:0:\nuser:x:1000:\n")
    archive.put(Path("/etc/hosts"), b"127.0.0.1 localhost\n")
    archive.put(
        Path("/init"),
        _INIT.format(given=DELEGATED_CGROUP, python=sys.executable, root=ROOT, command=command).encode(),
    )
    archive.close()


def _below(folder: Path) -> Iterator[Path]:
    for at, folders, names in os.walk(folder):
        folders[:] = [name for name in folders if name not in _UNUSED and not name.startswith("config-")]
        yield from (Path(at, name) for name in names if ".opt-" not in name)


def _with_requirements(names: Iterable[str]) -> list[metadata.Distribution]:
    found: dict[str, metadata.Distribution] = {}
    wanted = list(names)
    for name in wanted:
        distribution = metadata.distribution(name)
        if found.setdefault(distribution.name, distribution) is distribution:
            needs = map(Requirement, distribution.requires or ())
            wanted += [
                each.name for each in needs if each.marker is None or each.marker.evaluate({"extra": ""})
            ]
    return list(found.values())


class _Archive:
    """Writes an initramfs (cpio in `newc` format) in which every file is world-readable."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._has = {Path("/")}

    def add(self, path: Path) -> None:
        """Add a file or folder of the host, with the symbolic links that lead to it."""
        if path in self._has:
            return
        self.add(path.parent)
        real = path.parent.resolve() / path.name
        if real not in self._has and path.name != "..":
            self._has.add(real)
            if real.is_symlink():
                self._entry(str(real), stat.S_IFLNK | 0o777, os.fsencode(os.readlink(real)))
                self.add(real.parent / os.readlink(real))
            elif real.is_dir():
                self._entry(str(real), stat.S_IFDIR | 0o755, b"")
            else:
                self._entry(str(real), stat.S_IFREG | 0o755, real.read_bytes(), int(real.stat().st_mtime))
        self._has.add(path)

    def put(self, path: Path, content: bytes) -> None:
        self.add(path.parent)
        self._entry(str(path.parent.resolve() / path.name), stat.S_IFREG | 0o755, content)

    def close(self) -> None:
        self._entry("TRAILER!!!", 0, b"")

    def _entry(self, name: str, mode: int, content: bytes, changed_at: int = 0) -> None:
        named = os.fsencode(name.lstrip("/")) + b"\0"
        numbers = (0, mode, 0, 0, 1, changed_at, len(content), 0, 0, 0, 0, len(named), 0)
        for part in (b"070701" + b"".join(b"%08x" % each for each in numbers) + named, content):
            self._file.write(part + bytes(-len(part) % 4))
