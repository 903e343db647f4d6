"""Reads and writes the `[[cluster_network]]` and `[[adapter]]` tables of a lab file."""

from collections.abc import Mapping
from functools import partial

from model.cluster.definition import DEFAULT_LINK
from model.cluster.networks import (
    BUS_LETTERS,
    DEFAULT_NETWORKS,
    MAX_NETWORKS,
    Adapter,
    ClusterNetwork,
    are_default,
    by_adapter,
    is_other_letter,
)
from model.errors import Failure
from model.formats.suggestions import suggest
from model.formats.toml_groups import to_toml
from model.formats.toml_reader import Table
from model.formats.toml_resources import on_its_network
from model.links.carried import with_witness_link
from model.links.table import LinkKind
from model.links.units import format_rate, read_bytes_per_s
from model.values import replace

from .lab import Lab
from .short_form import Document
from .storage import check_unique


def read_networks(top: Table, lab: Lab) -> tuple[ClusterNetwork, ...]:
    """Return the cluster networks, at least one. `lab` has the array paths and VM networks that they can carry."""
    spellings = _link_spellings(lab)
    tables = top.tables("cluster_network")
    if len(tables) > MAX_NETWORKS:
        tables[MAX_NETWORKS].error(None, f"the cluster has {len(tables)} networks", f"use at most {MAX_NETWORKS}")
    check_unique(tables, "name", "network name")
    adapters = _read_adapters(top)
    networks = tuple(
        _read_network(table, bus, adapters, spellings) for table, bus in zip(tables, BUS_LETTERS, strict=False)
    )
    if networks and not any(network.is_enabled for network in networks):
        tables[0].error("role", "no network carries heartbeats", 'give one the role "cluster" or "cluster-and-client"')
    used = {table.get("adapter").lower() for table in tables}
    for table in top.tables("adapter"):
        if table.get("name").lower() not in used:
            remedy = "name it as the `adapter` of a [[cluster_network]], or remove it"
            table.error("name", f"no network lies on the adapter {table.get('name')!r}", remedy)
    networks = networks or DEFAULT_NETWORKS
    return networks if are_default(networks) else with_witness_link(networks)


def _link_spellings(lab: Lab) -> dict[str, list[str]]:
    """Return the links that each valid value of `carries` stands for."""
    vm_links = sorted({vm.role.vm.network or DEFAULT_LINK for vm in lab.vms} | {DEFAULT_LINK})
    spellings = {LinkKind.WITNESS.value: [LinkKind.WITNESS.value]}
    for kind, ends in ((LinkKind.ARRAY, lab.paths), (LinkKind.NETWORK, vm_links)):
        links = [f"{kind.value}:{end}" for end in ends]
        spellings[kind.value] = links
        spellings |= {link: [link] for link in links}
    return spellings


def _read_carried(table: Table, spellings: Mapping[str, list[str]]) -> tuple[str, ...]:
    links: list[str] = []
    for text in table.get("carries"):
        if text not in spellings:
            remedy = suggest(text, spellings) or f"use one of {', '.join(spellings)}"
            table.error("carries", f"the lab has no link {text!r}", remedy)
        links += spellings.get(text, ())
    return tuple(dict.fromkeys(links))


def _read_adapters(top: Table) -> dict[str, Adapter]:
    """Return the adapters by their names in lower case."""
    tables = top.tables("adapter")
    check_unique(tables, "name", "adapter name")
    adapters = (Adapter(table.get("name"), _read_rate(table, "speed"), table.get("cables")) for table in tables)
    return {adapter.name.lower(): adapter for adapter in adapters}


def _read_network(
    table: Table, bus: str, adapters: dict[str, Adapter], spellings: Mapping[str, list[str]]
) -> ClusterNetwork:
    name: str = table.get("name")
    adapter: str = table.get("adapter")
    if adapter and adapter.lower() not in adapters:
        remedy = suggest(adapter, [known.name for known in adapters.values()]) or "add it as an [[adapter]]"
        table.error("adapter", f"there is no adapter {adapter!r}", remedy)
    if not adapter and name.lower() in adapters:
        table.error("name", f"an adapter is also named {name!r}", f'set adapter = "{name}", or rename one of them')
    if is_other_letter(name, bus):
        table.error("name", f"{name!r} would be mistaken for the letter of another network", "use a longer name")
    return ClusterNetwork(
        bus=bus,
        name=name,
        adapter=adapters.get(adapter.lower(), Adapter(name)),
        role=table.get("role"),
        metric=table.get("metric"),
        live_migration=table.get("live_migration"),
        migration_rank=table.get("migration_rank"),
        migration_bytes_per_s=_read_rate(table, "migration_limit"),
        carries=_read_carried(table, spellings),
    )


def _read_rate(table: Table, key: str) -> int:
    try:
        return read_bytes_per_s(table.get(key))
    except Failure as error:
        table.error(key, error.text, error.remedy)
        return 0


def with_address_networks(top: Table, lab: Lab) -> Lab:
    """Return a cluster whose IP Addresses name their networks by letter."""
    placed = partial(on_its_network, networks=lab.cluster_networks, declared=lab.cluster_networks)
    roles = []
    for table, role in zip(top.tables("group"), lab.roles, strict=True):
        resources = map(placed, table.tables("resource"), role.resources, strict=False)
        roles.append(replace(role, resources=tuple(resources)))
    return replace(lab, roles=tuple(roles))


def network_tables(lab: Lab) -> Document:
    """Return the tables that `read_networks` reads, without default values."""
    if lab.cluster_networks == DEFAULT_NETWORKS and not lab.failed_buses:
        return {}
    listed = [
        adapter
        for adapter, networks in by_adapter(lab.cluster_networks).items()
        if len(networks) > 1 or adapter != Adapter(networks[0].name)
    ]
    links = _link_spellings(lab)
    networks = []
    for network in lab.cluster_networks:
        optional = {
            "adapter": network.adapter.name if network.adapter in listed else "",
            "carries": [link for link in network.carries if link in links],  # its VMs may have left a VM network
            "migration_rank": network.migration_rank,
            "migration_limit": format_rate(network.migration_bytes_per_s),
            "failed": network.bus in lab.failed_buses,
        }
        table = {"name": network.name, "role": to_toml(network.role)}
        table |= {key: value for key, value in optional.items() if value}
        if network.metric is not None:
            table["metric"] = network.metric
        if not network.live_migration:
            table["live_migration"] = False
        networks.append(table)
    adapters = []
    for adapter in listed:
        speed = {"speed": format_rate(adapter.cable_bytes_per_s)} if adapter.cable_bytes_per_s else {}
        adapters.append({"name": adapter.name, "cables": adapter.cables, **speed})
    return {"cluster_network": networks} | ({"adapter": adapters} if adapters else {})
