"""Compiles protos/hvcluster/v1/*.proto to *_pb2.py, *_pb2_grpc.py and their type stubs.

    python protos/generate.py            write the files next to the .proto files, and remove orphaned ones
    python protos/generate.py --check    write nothing; list outdated files and exit with status 1

This folder is both the compiler's include root and a Python import root, so the generated `from hvcluster.v1 import
...` lines work unmodified. Use the locked compiler version (`make generate`): other versions produce different output.
"""

import argparse
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parent
PACKAGE: Final = Path("hvcluster/v1")
SUFFIXES: Final = ("_pb2.py", "_pb2.pyi", "_pb2_grpc.py", "_pb2_grpc.pyi")


class CompilerError(Exception):
    """The compiler rejected a .proto file. The message is the compiler's output."""


def sources() -> list[Path]:
    """Return the sorted paths of all .proto files, relative to the include root."""
    return sorted(path.relative_to(ROOT) for path in (ROOT / PACKAGE).glob("*.proto"))


def generate(target: Path) -> None:
    """Compile all .proto files with `target` as the output root. Raises CompilerError."""
    protos = [path.as_posix() for path in sources()]
    if not protos:
        raise CompilerError(f"no .proto files in {ROOT / PACKAGE}")
    import grpc_tools

    well_known = Path(grpc_tools.__file__).parent / "_proto"
    scripts = Path(sysconfig.get_path("scripts"))
    # mypy-protobuf picks the grpc.aio stub types from the channel type. Its async-only option is not used, because no
    # ordinary method matches the servicer context type that it generates.
    command = [
        sys.executable,
        "-m",
        "grpc_tools.protoc",
        f"--proto_path={ROOT}",
        f"--proto_path={well_known}",
        f"--plugin=protoc-gen-mypy={scripts / 'protoc-gen-mypy'}",
        f"--plugin=protoc-gen-mypy_grpc={scripts / 'protoc-gen-mypy_grpc'}",
        f"--python_out={target}",
        f"--grpc_python_out={target}",
        f"--mypy_out=quiet:{target}",
        f"--mypy_grpc_out=quiet:{target}",
        *protos,
    ]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise CompilerError((done.stderr or done.stdout).strip())


def generated(root: Path) -> dict[str, str]:
    """Return the content of each generated file under `root`, by file name."""
    return {
        path.name: path.read_text(encoding="utf-8")
        for path in sorted((root / PACKAGE).iterdir())
        if path.name.endswith(SUFFIXES)
    }


def stale() -> list[str]:
    """Return the names of the files that differ from the compiler's current output. Raises CompilerError."""
    with tempfile.TemporaryDirectory() as scratch:
        fresh_root = Path(scratch)
        generate(fresh_root)
        fresh, here = generated(fresh_root), generated(ROOT)
    return sorted(name for name in fresh.keys() | here.keys() if fresh.get(name) != here.get(name))


def main() -> int:
    """Generate or check the files. Return 0 on success, 1 if files are outdated, 2 on a compiler error."""
    parser = argparse.ArgumentParser(description="Write the generated protobuf and gRPC code.")
    parser.add_argument("--check", action="store_true", help="write nothing; exit with status 1 if a file is outdated")
    options = parser.parse_args()
    try:
        if options.check:
            behind = stale()
            for name in behind:
                print(f"outdated: {PACKAGE / name} (run `make generate`)", file=sys.stderr)
            return 1 if behind else 0
        generate(ROOT)
        kept = {path.stem + suffix for path in sources() for suffix in SUFFIXES}
        for name in generated(ROOT).keys() - kept:
            (ROOT / PACKAGE / name).unlink()
    except CompilerError as error:
        print(error, file=sys.stderr)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
