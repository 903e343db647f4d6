"""`make generate`: rewrite the generated files."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

import click

ROOT: Final = Path(__file__).resolve().parents[1]


# These import late, because the code that they read imports the protobuf code, which is generated first.
def _operations() -> dict[Path, str]:
    from tools import operations_proto

    return operations_proto.generate()


def _view() -> dict[Path, str]:
    from tools import view_proto

    return view_proto.generate()


def _client() -> dict[Path, str]:
    from tools import client

    return client.generate()


def _conformance() -> dict[Path, str]:
    from tools import conformance

    try:
        return {ROOT / conformance.DOCUMENT: conformance.document(conformance.read())}
    except conformance.InvalidRows as problems:
        raise click.ClickException(str(problems)) from None


def _references() -> dict[Path, str]:
    from tools.docs import build

    return {page: build.generate(page) for page in build.GENERATED}


def _compose() -> dict[Path, str]:
    from model.lab import lab_file
    from orchestrator.launch.compose_file import ComposeOptions, render

    file = ROOT / "compose" / "lab.toml"
    project = ComposeOptions(lab_file=file, output=ROOT / "compose.yaml", monitoring=True)
    stack = ComposeOptions(lab_file=file, output=file.with_name("stack.yaml"), swarm=True)
    wanted = [project, stack]
    for name, port_offset in {"guest-cluster": 100, "single-host": 200}.items():
        folder = ROOT / "compose" / name
        wanted.append(
            ComposeOptions(
                lab_file=folder / "lab.toml",
                output=folder / "compose.yaml",
                project=f"hvcluster-{name}",
                port_offset=port_offset,
            )
        )
    return {options.output: render(lab_file.load(options.lab_file), options) for options in wanted}


def _stored_fields() -> dict[Path, str]:
    from tools import stored_fields

    try:
        return stored_fields.generate()
    except stored_fields.IncompatibleChange as change:
        raise click.ClickException(str(change)) from None


RENDERED: Final[dict[str, Callable[[], dict[Path, str]]]] = {
    "operations": _operations,
    "view": _view,
    "client": _client,
    "conformance": _conformance,
    "references": _references,
    "compose": _compose,
    "stored": _stored_fields,
}
FAST: Final = ("operations", "view", "protobuf", "client", "conformance", "references", "compose", "stored")
SLOW: Final = {
    "pictures": (sys.executable, "-m", "tools.docs.pictures"),
    "locks": ("tools/lock.sh",),
}
NAMES: Final = (*FAST, *SLOW)


def _update(name: str, *, check: bool) -> bool:
    """Write the outdated files of a fast generator, or with `check` only name them. Return True on success."""
    if name == "protobuf":
        return subprocess.call([sys.executable, "protos/generate.py", *["--check"] * check], cwd=ROOT) == 0
    files = RENDERED[name]()
    outdated = [path for path, text in files.items() if not path.is_file() or path.read_text("utf-8") != text]
    for path in outdated:
        if check:
            print(f"outdated: {path.relative_to(ROOT)} (run `make generate`)", file=sys.stderr)
        else:
            path.write_text(files[path], encoding="utf-8")
            print(f"wrote {path.relative_to(ROOT)}")
    return not (check and outdated)


@click.command(context_settings={"ignore_unknown_options": True})
@click.argument("name", type=click.Choice(NAMES), required=False, metavar="[NAME]")
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
@click.option("--check", is_flag=True, help="Write nothing; name the outdated files and exit with status 1.")
def main(name: str | None, arguments: tuple[str, ...], check: bool) -> None:
    """Rewrite the generated files. Without a NAME, these are generated:

    \b
    operations   protos/hvcluster/v1/operations.proto, from model/operations
    view         protos/hvcluster/v1/view.proto, from model/status/view.py
    protobuf     the code in protos/hvcluster/v1
    client       the Python client and the Chaos Toolkit actions, from the HTTP API
    conformance  docs/reference/conformance.md
    references   the references of the CLI, cmdlets, steps and lab file, its schema, and SECURITY.md's tables
    compose      compose.yaml, compose/stack.yaml and compose/*/compose.yaml, from their lab files
    stored       tests/upgrade/stored-fields.txt, unless a change would break stored labs

    The slow ones run only by NAME, and take further ARGUMENTS:

    \b
    pictures     the recorded demo and the screenshots in docs/images; needs Chromium
    locks        the lock files; --upgrade takes newer versions
    """
    if name in SLOW:
        if check:
            raise click.UsageError(f"--check works only with {', '.join(FAST)}; generate {name} and use `git diff`")
        sys.exit(subprocess.call([*SLOW[name], *arguments], cwd=ROOT))
    if arguments:
        raise click.UsageError(f"unexpected arguments: {' '.join(arguments)}; give one NAME")
    succeeded = [_update(generator, check=check) for generator in ([name] if name else FAST)]
    sys.exit(0 if all(succeeded) else 1)


if __name__ == "__main__":
    main(prog_name="make generate")
