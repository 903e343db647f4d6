"""Runs WQL queries and methods on the classes of `cim_classes`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from frontends.api.live.monitor import LiveLab
from model import operations as op
from model.errors import Exit, Failure, not_emulated
from orchestrator.operate.operations import perform

from . import cluster, hyperv, wql
from .assignments import assign
from .cim_classes import CLUSTER_NAMESPACE, HYPER_V_NAMESPACE, NAMESPACES, path
from .errors import INVALID_CLASS, INVALID_NAMESPACE
from .view import Object, View, host_view

_METHODS: Final[Mapping[str, Mapping[str, tuple[str, ...]]]] = {
    "MSCluster_ResourceGroup": {
        "GetPreferredOwners": (),
        "SetPreferredOwners": ("NodeNames",),
        "MoveToNewNode": ("NodeName", "TimeOut"),
        "BringOnline": ("TimeOut",),
        "TakeOffline": ("TimeOut",),
    },
    "MSCluster_Resource": {"GetPossibleOwners": (), "BringOnline": ("TimeOut",), "TakeOffline": ("TimeOut",)},
    "MSCluster_Node": {"Pause": (), "Resume": ()},
    "Msvm_VirtualSystemManagementService": {"GetSummaryInformation": ("SettingData", "RequestedInformation")},
}
"""The emulated methods of each class, with their parameters in order."""


def _known(what: str, name: str, known: Iterable[str], code: str) -> str:
    found = next((each for each in known if each.lower() == name.lower()), None)
    if found is None:
        raise Failure(Exit.NOT_FOUND, f"the {what} {name!r} does not exist, or is not emulated by hvcluster", code=code)
    return found


class Namespace:
    """One namespace on one computer, at one moment."""

    def __init__(self, name: str, view: View) -> None:
        self._name, self._view, self._classes = name, view, NAMESPACES[name]

    @staticmethod
    async def open(lab: LiveLab, name: str, as_node: str | None) -> Namespace:
        """Connect to a namespace. Raises Failure if the host, or for root/MSCluster its cluster service, is down."""
        name = _known("namespace", name.replace("\\", "/").strip("/"), NAMESPACES, INVALID_NAMESPACE)
        view = await host_view(lab, as_node)
        if name == CLUSTER_NAMESPACE:
            view.require_quorum()
        elif name == HYPER_V_NAMESPACE:
            view.guest_errors.update(await hyperv.check_guests(view))
        return Namespace(name, view)

    def _instances(self, class_name: str) -> list[Object]:
        """Return all instances, with the system properties of WMI and the names of their methods."""
        name = _known("class", class_name, self._classes, INVALID_CLASS)
        key, found = self._classes[name].key, []
        for row in self._classes[name].rows(self._view):
            keys = [path(name, each, row[each]).partition(".")[2] for each in ([key] if key else row)]
            relative, namespace = f"{name}.{','.join(keys)}", self._name.replace("/", "\\")
            system = {"__CLASS": name, "__RELPATH": relative, "__SERVER": self._view.host.name}
            system |= {"__NAMESPACE": namespace, "__PATH": f"\\\\{self._view.host.name}\\{namespace}:{relative}"}
            properties = {each: value for each, value in row.items() if each[0].isupper() or each == "unset"}
            found.append({**system, **properties, "methods": list(_METHODS.get(name, ()))})
        return found

    def _instance(self, reference: str) -> Object:
        """Return the instance with a relative or full path. Raises Failure NOT_FOUND."""
        wanted = _relative(reference)
        found = [each for each in self._instances(wanted.partition(".")[0]) if each["__RELPATH"].lower() == wanted]
        if not found:
            raise Failure(Exit.NOT_FOUND, f"there is no instance {reference}")
        return found[0]

    def query(self, text: str) -> list[Object]:
        """Return the instances that a WQL query selects. Raises Failure."""
        query = wql.parse(text)
        if isinstance(query, wql.Associators):
            return self._associators(query)
        found = []
        for row in self._instances(query.class_name):
            lowered = {key.lower(): value for key, value in row.items()}
            if unknown := sorted(query.named - lowered.keys()):
                raise wql.invalid(f"the property {unknown[0]!r} does not exist, or is not emulated by hvcluster")
            if query.condition(lowered):
                keep = (*query.selected, self._classes[row["__CLASS"]].key.lower()) if query.selected else lowered
                found.append({key: value for key, value in row.items() if not key[0].isupper() or key.lower() in keep})
        return found

    def _associators(self, query: wql.Associators) -> list[Object]:
        source = self._instance(query.path)["__RELPATH"]
        filters = {key: _known("class", name, self._classes, INVALID_CLASS) for key, name in query.filters.items()}
        paths: set[str] = set()
        for name, association in self._classes.items():
            if not association.key and filters.get("assocclass", name) == name:
                ends = (set(row.values()) for row in association.rows(self._view))
                paths.update(*(pair - {source} for pair in ends if source in pair))
        classes = sorted({each.partition(".")[0] for each in paths})
        wanted = [name for name in classes if filters.get("resultclass", name) == name]
        return [row for name in wanted for row in self._instances(name) if row["__RELPATH"] in paths]

    async def invoke(self, reference: str, method: str, given: Mapping[str, Any] | Sequence[Any]) -> Object:
        """Call a method with named or positional arguments, and return its output parameters. Raises Failure."""
        instance = self._instance(reference)
        methods = _METHODS.get(instance["__CLASS"], {})
        name = next((each for each in methods if each.lower() == method.lower()), None)
        if name is None:
            raise not_emulated(f"the method {instance['__CLASS']}.{method}")
        parameters = [each.lower() for each in methods[name]]
        if isinstance(given, Mapping):
            arguments = {key.lower(): value for key, value in given.items()}
        else:
            arguments = dict(zip(parameters, given, strict=False))
        if len(given) > len(parameters) or arguments.keys() - set(parameters):
            raise not_emulated(f"{name} with other arguments than ({', '.join(methods[name])})")
        return {**await self._call(instance, name, arguments), "ReturnValue": 0}

    async def _call(self, instance: Object, method: str, arguments: Mapping[str, Any]) -> Object:
        view, name, observer = self._view, instance["Name"], self._view.lab.observer
        is_group = instance["__CLASS"] == "MSCluster_ResourceGroup"
        if method.endswith("Owners"):
            collections = ("groups",) if is_group else ("resources", "shared-volumes")
            target = next(row for each in collections for row in cluster.COLLECTIONS[each](view) if row["Name"] == name)
            if method.startswith("Get"):
                return {"NodeNames": target["owner_nodes"]}
            await assign(view, "groups", target, {"owner_nodes": arguments.get("nodenames")})
        elif method == "MoveToNewNode":
            await perform(observer, op.Move(name, str(arguments.get("nodename")), "offline-action"))
        elif method in ("BringOnline", "TakeOffline"):
            change = op.Online if method == "BringOnline" else op.Offline
            await perform(observer, change(name, "group" if is_group else "resource"))
        elif method in ("Pause", "Resume"):
            await perform(observer, (op.Pause if method == "Pause" else op.Resume)(name))
        else:
            return {"SummaryInformation": _summaries(view, str(arguments.get("settingdata") or "").lower())}
        return {}


def _relative(reference: str) -> str:
    """Return a path in lower case, without its computer and namespace, and with double quotes."""
    head, _, value = reference.lower().partition("=")
    return f'{head.rpartition(":")[2]}="{value[1:-1]}"'


def _summaries(view: View, settings: str) -> list[Object]:
    """Return the Msvm_SummaryInformation of the VMs whose ids occur in `settings`, or of all VMs if it is empty."""
    return [
        {
            "Name": vm["Id"].upper(),
            "ElementName": vm["Name"],
            "EnabledState": vm["State"],
            "NumberOfProcessors": vm["ProcessorCount"],
            "ProcessorLoad": vm["CPUUsage"],
            "MemoryUsage": vm["MemoryAssigned"] // hyperv.MB,
            "Heartbeat": vm["VMIntegrationService"][1]["PrimaryOperationalStatus"],
            "UpTime": int(vm["Uptime"] * 1000),
            "OperationalStatus": vm["OperationalStatus"],
        }
        for vm in hyperv.vms(view)
        if not settings or vm["Id"] in settings
    ]
