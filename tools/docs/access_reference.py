"""Generates the tables in SECURITY.md from the access table that the servers enforce."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from runtime.security import access, http_access
from runtime.security.access import AccessRole

FILE: Final = Path(__file__).resolve().parents[2] / "SECURITY.md"
BEGIN: Final = "<!-- Generated from the access tables in runtime/security by `make generate`. Do not edit. -->\n"
END: Final = "<!-- End of the generated part. -->\n"


def _names(roles: Iterable[AccessRole]) -> str:
    return ", ".join(role.value for role in AccessRole if role in roles)


def _grpc() -> Iterator[str]:
    methods: dict[tuple[str, str], list[str]] = defaultdict(list)
    for path, roles in sorted(access.GRPC_METHODS.items()):
        _, service, method = path.split("/")
        methods[service.rpartition(".")[2], _names(roles)].append(f"`{method}`")
    yield from ("| gRPC service | Methods | Callers |", "|---|---|---|")
    for (service, callers), names in methods.items():
        yield f"| `{service}` | {', '.join(names)} | {callers} |"


def _http() -> Iterator[str]:
    yield from ("| HTTP method | Paths | Callers |", "|---|---|---|")
    for rule in http_access.HTTP_RULES:
        paths = ", ".join(f"`{path}`" for path in rule.paths.split())
        below = f"below `{rule.prefix}`: " if rule.prefix else ""
        yield f"| {', '.join(rule.methods.split())} | {below}{paths} | {_names(rule.callers)} |"


def _mqtt() -> Iterator[str]:
    yield from ("| MQTT topic below `hvcluster/CLUSTER-ID/` | Content | Publisher | Readers |", "|---|---|---|---|")
    for rule in access.MQTT_TOPICS:
        publisher = "node `{sender}`" if "{sender}" in rule.pattern else "node"
        readers = _names(rule.readers) + (" `{receiver}`" if "{receiver}" in rule.pattern else "")
        yield f"| `{rule.pattern}` | {rule.purpose} | {publisher} | {readers} |"


def render() -> str:
    """Return SECURITY.md with current tables."""
    before, _, rest = FILE.read_text(encoding="utf-8").partition(BEGIN)
    tables = "\n\n".join("\n".join(table) for table in (_grpc(), _http(), _mqtt()))
    return f"{before}{BEGIN}\n{tables}\n\n{END}{rest.partition(END)[2]}"
