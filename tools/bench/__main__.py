"""`make bench NAME=...`: run one benchmark or long check, or list them."""

import ast
import importlib
import sys
from pathlib import Path
from typing import Final

ENTRIES: Final = {
    "Benchmarks": "failover requests guest migration storage-migration scale secure iscsi limit costs assess explain "
    "console powershell real-vm guest-network disk snapshot links startup",
    "Checks": "mutants histories model-check agreement operators soak docker-chaos swarm iscsi-conformance "
    "sound-labs designs iscsi-kills iscsi-fuzz screenshots reference-examples install",
}
NAMES: Final = " ".join(ENTRIES.values()).split()


def _summary(name: str) -> str:
    """Return the first line of an entry's docstring. Importing all entries would take seconds."""
    path = Path(__file__).with_name(name.replace("-", "_"))
    module = path.with_suffix(".py")
    source = (module if module.exists() else path / "__init__.py").read_text(encoding="utf-8")
    return (ast.get_docstring(ast.parse(source)) or "").partition("\n")[0]


def main(name: str = "", *arguments: str) -> None:
    """Run the entry `name`. Without a name, list the entries; after a wrong name, also exit with status 2."""
    if name in NAMES:
        module = importlib.import_module(f"tools.bench.{name.replace('-', '_')}")
        module.command(arguments, prog_name=f"make bench NAME={name} ARGS=...")
    print('Usage: make bench NAME=NAME ARGS="options"; ARGS=--help lists the options')
    for group, names in ENTRIES.items():
        print(f"\n{group}", *(f"  {benchmark:19}{_summary(benchmark)}" for benchmark in names.split()), sep="\n")
    if name and not name.startswith("-"):
        print(f"\nthere is no {name!r}; choose one of these names", file=sys.stderr)
        sys.exit(2)


if __name__ == "__main__":
    main(*sys.argv[1:])
