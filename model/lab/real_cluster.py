"""The keys of a lab file that describe a real cluster beyond what a lab emulates.

Only `hvc assess` acts on them. A command that runs or simulates the lab reports them with `not_emulated`.
"""

from collections.abc import Iterator

from model.cluster.identity import server_at
from model.formats.suggestions import suggest
from model.formats.toml_reader import Table
from model.values import replace

from .lab import Assumption, Lab, LabNode, LabPool, LabVm
from .short_form import Document


def read_real_cluster(top: Table, lab: Lab) -> Lab:
    """Return the host cluster `lab` with the values of these keys."""
    nodes = {table.get("name"): table for table in top.tables("node")}
    witness = top.table("witness")
    if witness.get("failed") and lab.witness_lun is None and lab.file_witness is None:
        witness.error("failed", "the cluster has no witness", "set kind or lun, or remove failed")
    server = _read_witness_server(witness, lab)
    networks = zip(lab.buses, top.tables("cluster_network"), strict=False)
    return replace(
        lab,
        nodes=tuple(_read_node(nodes[node.name], node) for node in lab.nodes),
        vms=tuple(_read_vm(table, vm) for table, vm in zip(top.tables("vm"), lab.vms, strict=True)),
        witness_failed=witness.get("failed"),
        witness_server=server,
        witness_site=lab.witness_site or _site_of(server, lab),
        failed_luns=tuple(table.get("lun") for table in top.tables("volume") if table.get("failed")),
        failed_buses=tuple(bus for bus, table in networks if table.get("failed")),
        pool=_read_pool(top),
        assumptions=tuple(_read_assumption(table, table.get("confirmed")) for table in top.tables("assumption")),
        unknowns=tuple(_read_assumption(table, False) for table in top.tables("unknown")),
        accepted_failures=top.table("cluster").get("accepted_failures"),
    )


def _read_node(table: Table, node: LabNode) -> LabNode:
    for key in ("failed", "paused"):
        if node.outside and table.get(key):
            table.error(key, f"a host outside the cluster cannot be {key}", f"remove {key} or outside")
    return replace(node, failed=table.get("failed"), paused=table.get("paused"))


def _read_vm(table: Table, vm: LabVm) -> LabVm:
    return replace(vm, startup_memory_mb=table.get("startup_memory_mb") or 0) if "startup_memory_mb" in table else vm


def _read_witness_server(witness: Table, lab: Lab) -> str:
    """Return the VM, role or host that `runs_on` names, or else the one whose name or address is in `path`."""
    given: str = witness.get("runs_on")
    if not given:
        return server_at(lab.witness_path, lab.groups, [node.definition() for node in lab.nodes], lab.buses)
    names = [*(group.name for group in lab.groups), *(node.name for node in lab.nodes)]
    found = next((name for name in names if name.lower() == given.lower()), "")
    if witness.get("kind") != "file-share":
        witness.error("runs_on", "only a file share witness has a server", 'remove runs_on, or set kind = "file-share"')
    elif not found:
        remedy = suggest(given, names) or "for a server outside this cluster, set path instead"
        witness.error("runs_on", f"there is no VM, role or host {given!r}", remedy)
    return found


def _site_of(name: str, lab: Lab) -> str:
    """Return the site of a host, or of the owner of a VM or role, or "" if that is unknown."""
    owners = {vm.name: vm.role.owner for vm in lab.vms} | {role.name: role.owner for role in lab.roles}
    return next((node.site for node in lab.nodes if node.name == name or node.id == owners.get(name)), "")


def _read_pool(top: Table) -> LabPool | None:
    if "pool" not in top:
        return None
    if top.table("san").get("sites"):
        top.table("san").error("sites", "a pool is on the hosts, so it has their sites", "remove sites or [pool]")
    return LabPool(top.table("pool").get("redundancy"))


def _read_assumption(table: Table, confirmed: bool) -> Assumption:
    return Assumption(table.get("text"), table.get("affects"), confirmed)


def cluster_tables(lab: Lab) -> Document:
    """Return the top-level tables of these keys, as `read_real_cluster` reads them."""

    def stated(assumption: Assumption) -> Document:
        return {"text": assumption.text, "affects": list(assumption.affects)}

    tables: Document = {
        "assumption": [stated(assumption) | {"confirmed": assumption.confirmed} for assumption in lab.assumptions],
        "unknown": [stated(unknown) for unknown in lab.unknowns],
    }
    tables = {name: found for name, found in tables.items() if found}
    if lab.pool is not None:
        tables["pool"] = {} if lab.pool.redundancy is None else {"redundancy": lab.pool.redundancy}
    return tables


def not_emulated(lab: Lab) -> list[str]:
    """Return a sentence for each key of this lab that a running or simulated lab ignores."""
    return [f"not emulated: {text}" for text in _ignored(lab)]


def _ignored(lab: Lab) -> Iterator[str]:
    parts = [node.name for node in lab.nodes if node.failed or node.paused]
    parts += [volume.name for volume in lab.volumes if volume.lun in lab.failed_luns]
    parts += [network.name for network in lab.cluster_networks if network.bus in lab.failed_buses]
    parts += ["the witness"] * lab.witness_failed
    if parts:
        yield f"`failed` and `paused`; the lab starts with these in working order: {', '.join(parts)}"
    if any(vm.startup_memory_mb for vm in lab.vms):
        yield "`startup_memory_mb`; each VM starts with its `memory_mb`"
    if lab.witness_server:
        yield f"the witness share on {lab.witness_server}; only a default `hvc chaos` makes the witness fail with it"
    if lab.pool is not None:
        yield "[pool]; the lab has an array that stays up when hosts fail"
