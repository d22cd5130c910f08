"""`python -m … FOLDER RESERVE_BYTES WHEEL…` unpacks and compiles, in a process of its own: that takes seconds of a
processor. Nothing of the wheels runs. A line on standard error says what is wrong; the status is ENOSPC, or 2."""

from __future__ import annotations

import compileall
import errno
import os
import shutil
import sys
import warnings
import zipfile
from collections.abc import Sequence
from pathlib import Path

from installer import install
from installer.destinations import SchemeDictionaryDestination
from installer.sources import WheelFile


def unpack(folder: Path, reserve_bytes: int, wheels: Sequence[Path]) -> None:
    """All of it is on the disk when this returns. Raises ValueError, OSError."""
    folder.mkdir()
    rest = {scheme: str(folder / ".data" / scheme) for scheme in ("scripts", "headers", "data")}
    places = {"purelib": str(folder), "platlib": str(folder), **rest}
    destination = SchemeDictionaryDestination(places, sys.executable, "posix", overwrite_existing=True)
    for wheel in reversed(wheels):  # where two have the same file, the package's own wins
        try:
            with zipfile.ZipFile(wheel) as archive:
                needed = 2 * sum(each.file_size for each in archive.infolist())  # with its bytecode
                if shutil.disk_usage(folder).free - needed < reserve_bytes:
                    raise OSError(errno.ENOSPC, f"the disk has no room for {needed} bytes more")
                install(WheelFile(archive), destination, {"INSTALLER": b"thaiyyal-node\n"})
        except Exception as error:  # installer has no family of errors
            if is_disk_full(error):
                raise
            raise ValueError(f"{wheel.name} cannot be unpacked: {error}") from error
    compileall.compile_dir(folder, quiet=2)  # what does not compile fails where it is imported
    for path in (*folder.rglob("*"), folder):
        sync(path)


def is_disk_full(error: Exception) -> bool:
    """Then the wheels are not to blame."""
    return isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT)


def sync(path: Path) -> None:
    """A file, or the names in a folder."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


if __name__ == "__main__":
    os.umask(0o022)  # hosts may be another user
    sys.pycache_prefix = None
    warnings.simplefilter("ignore")
    try:
        unpack(Path(sys.argv[1]), int(sys.argv[2]), [Path(each) for each in sys.argv[3:]])
    except (ValueError, OSError) as failure:
        print(" ".join(str(failure).split())[:500], file=sys.stderr)
        sys.exit(errno.ENOSPC if is_disk_full(failure) else 2)
