"""The PostgreSQL image of `hvc demo postgres`: Debian's server and the QEMU guest agent.

The user `postgres` needs no password. Page checksums are on, and all settings for durability have their defaults.
"""

import hashlib
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure
from runtime.process import qemu

from . import build, debian, plain_qemu
from .application import Application
from .formats import OUTPUT_OPTIONS
from .programs import ERROR_LINES, require_installed, run

PORT: Final = 5432
FIRST_BOOT_S: Final = 900.0
_HERE: Final = Path(__file__).parent
_UNUSED: Final = (
    *("usr/share/doc", "usr/share/i18n", "usr/share/locale", "usr/share/man", "usr/share/perl*"),
    *(
        "usr/lib/*/libLLVM*",
        "usr/lib/*/libz3*",
        "usr/lib/*/perl*",
        "usr/lib/*/gconv",
        "usr/lib/postgresql/*/lib/bitcode",
    ),
)
"""Over half of the files: documentation, translations, Perl and the JIT compiler."""


def cached() -> Path:
    """Return where the image is kept. The name changes with the scripts that go into it."""
    scripts = (_HERE / "postgres.sh", *sorted((_HERE / "initrd").iterdir()))
    digest = hashlib.sha256(b"".join(script.read_bytes() for script in scripts)).hexdigest()
    return debian.cache() / f"postgres-{digest[:8]}.vhdx"


def image(progress: Callable[[str], None]) -> Path:
    """Return the image, after building it if it is not cached. That downloads about 150 MB. Raises Failure."""
    file = cached()
    if file.exists():
        return file
    qemu.require("the PostgreSQL image")
    require_installed()
    with debian.scratch() as work:
        progress(f"downloading Debian's PostgreSQL for {file}; this is done once, and takes a few minutes")
        tree, raw, finished = work / "tree", work / "postgres.raw", work / file.name
        debian.extract(("postgresql-15", "qemu-guest-agent", "busybox-static", "dash"), tree)
        run("remove unused files", "rm", "-rf", *(path for pattern in _UNUSED for path in tree.glob(pattern)))
        shutil.copyfile(_HERE / "postgres.sh", tree / "postgres.sh")
        application = Application(("/bin/busybox", "sh", "/postgres.sh"), stop_signal="INT")
        build.build(str(tree), raw, application, build.GIB, progress)
        progress("booting the image to create its database")
        _create_database(raw)
        run(f"write {file}", "qemu-img", "convert", "-f", "raw", *OUTPUT_OPTIONS[".vhdx"], raw, finished)
        finished.rename(file)
    return file


def _create_database(disk: Path) -> None:
    command = plain_qemu.command(disk, "raw", 256, qemu.accelerator())
    try:
        done = subprocess.run(command, input=b"", capture_output=True, timeout=FIRST_BOOT_S, check=False)
    except subprocess.TimeoutExpired as error:
        output = error.stdout or b""
    else:
        if b"the database is created" in done.stdout:
            return
        output = done.stdout + done.stderr
    lines = output.decode(errors="replace").splitlines()[-ERROR_LINES:]
    raise Failure(Exit.FAILED, "\n".join(["the image did not create its database; its console shows:", *lines]))
