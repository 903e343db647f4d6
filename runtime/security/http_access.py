"""The HTTP part of the access table (see `access`): which callers may use each route.

Every lab has one token for the owner and one for viewers. This part loads all operations and faults, so only the HTTP
servers import it.
"""

import functools
import re
from typing import Final

from model.operations import OPERATIONS
from model.scenario.faults import interactive_faults
from model.values import Value

from .access import OWNER, PUBLIC, READERS, AccessRole


class HttpRule(Value):
    """Routes with the same callers. `methods` and `paths` are separated by spaces, and each path follows `prefix`.

    A path is written as in its route: `{name}` is one segment and `{name:path}` is any text.
    """

    methods: str
    prefix: str
    paths: str
    callers: frozenset[AccessRole]


WEBSOCKET: Final = "WEBSOCKET"
"""The method of a request that opens a WebSocket."""
METRICS: Final = "GET /metrics"
HTTP_RULES: Final = (
    HttpRule("GET", "", "/login /metrics", PUBLIC),
    HttpRule("POST", "", "/login", READERS),
    HttpRule(
        "GET",
        "",
        """/ /assess /events /events/{name:path} /lessons /lessons/{name} /networks /networks/{name:path} /nodes
        /nodes/{name:path} /quorum /storage /storage/{name:path} /timeline /vms /vms/{name:path} /what-if
        /chaos /chaos/{run_id}/report
        /docs /docs/oauth2-redirect /redoc /openapi.json /favicon.ico
        /static-offline-docs/{file:path} /_nicegui/{file:path}""",
        READERS,
    ),
    HttpRule(f"GET POST {WEBSOCKET}", "", "/_nicegui_ws/{file:path}", READERS),  # the pages check each action
    HttpRule(
        "GET",
        "/api/v1/",
        """cluster computers computers/{name} computers/{name}/power disks events facts groups log networks nodes
        objects/{noun} objects/{noun}/{name} quorum resources why/{group} windows windows/cim windows/cim/{name}
        windows/counters windows/{collection} windows/{collection}/{name}""",
        READERS,
    ),
    HttpRule("GET POST", "/api/v1/", "windows/files/{id}/data", OWNER),  # the content of a VM's disk
    HttpRule("GET", "/api/v1/", "windows/files/local/by-path", OWNER),
    HttpRule("GET", "/api/v1/windows/files/roles/{role}/", "tree data", OWNER),
    HttpRule("POST", "/api/v1/windows/files/roles/{role}/", "data append folder delete", OWNER),
    HttpRule("POST", "/api/v1/", "windows/shares windows/shares/remove", OWNER),
    HttpRule("GET", "/api/v1/", "runs/{run_id}", READERS),
    HttpRule("GET", "/api/v1/", "runs/{run_id}/history runs/{run_id}/scenario", OWNER),  # VMs' data and the lab file
    HttpRule("POST", "/api/v1/", "runs/chaos runs/watch runs/{run_id}/cancel runs/{run_id}/stop", OWNER),
    HttpRule("PATCH", "/api/v1/", "windows/{collection}/{name}", OWNER),
    HttpRule(
        "POST",
        "/api/v1/",
        """windows/cim windows/disks/{number} windows/import-vm clear-node reset restart resume-vm start-cluster
        stop-cluster update validate wait abort-shutdown schedule-shutdown windows/entries/{kind}""",
        OWNER,
    ),
    HttpRule("POST", "/api/v1/", " ".join(sorted(interactive_faults())), OWNER),
    HttpRule("POST", "/api/v1/", " ".join(sorted(OPERATIONS)), OWNER),
)
HTTP_ROUTES: Final = {
    f"{method} {rule.prefix}{path}": rule.callers
    for rule in HTTP_RULES
    for method in rule.methods.split()
    for path in rule.paths.split()
}


def http_route(method: str, path: str) -> str | None:
    """Return the first key of HTTP_ROUTES that matches a request, or None. HEAD counts as GET."""
    request = f"{'GET' if method == 'HEAD' else method} {path}"
    return next((route for route, pattern in _http_patterns() if pattern.fullmatch(request)), None)


@functools.cache
def _http_patterns() -> list[tuple[str, re.Pattern[str]]]:
    def pattern(route: str) -> str:
        return re.sub(r"{\w+(:path)?}", lambda found: ".*" if found[1] else "[^/]+", route.replace(".", r"\."))

    return [(route, re.compile(pattern(route))) for route in HTTP_ROUTES]


def http_callers(route: str | None, *, secure: bool) -> frozenset[AccessRole]:
    """Return the callers of a route from `http_route`. Only the owner may request a route that is not listed.

    A `secure` server may be on a network, so its metrics are not public.
    """
    if route is None:
        return OWNER
    return READERS if secure and route == METRICS else HTTP_ROUTES[route]
