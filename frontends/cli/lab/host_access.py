"""Lists the external commands, paths and addresses that a lab uses on this machine.

A lab or scenario file may come from an untrusted source, so running it requires `--trust` unless this list is empty.
"""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from model.cluster.addresses import is_loopback
from model.cluster.resources import ResourceDefinition
from model.lab import blob_account
from model.lab.lab import Lab
from orchestrator.trust import HostAccess, TrustRequest, digest, request_of

if TYPE_CHECKING:
    from model.lab.scenario_file import Scenario


def lab_request(file: Path, lab: Lab) -> TrustRequest:
    """Return what a lab file asks for."""
    return request_of(file, host_access(lab), is_complete=True)


def scenario_request(file: Path, scenario: Scenario) -> TrustRequest:
    """Return what a scenario asks for, together with its lab."""
    accesses = [*host_access(scenario.lab, scenario.outside_file), *_of_scenario(scenario)]
    return request_of(file, accesses, is_complete=True)


def request_without_lab(file: Path, scenario: Scenario) -> TrustRequest:
    """Return what a scenario asks for if it runs in another lab than its own."""
    return request_of(file, _of_scenario(scenario), is_complete=True)


def container_digests(lab: Lab) -> set[str]:
    """Return a digest of each access of a lab that is the same inside and outside its containers.

    Mounted paths are left out. They differ inside, and only the compose file can change where they lead.
    """
    paths = [lab.witness_directory, lab.witness_account]
    for vm in lab.real_vms:
        paths += [vm.image, vm.iso_image]
    mounted = {str(path) for path in paths if path is not None}
    digests = set()
    for access in host_access(lab):
        target = "" if access.target in mounted else access.target
        digests.add(digest(access.action, target, access.context)[:32])
    return digests


def host_access(lab: Lab, lab_file: Path | None = None) -> list[HostAccess]:
    """Return the commands, paths outside the lab, and non-loopback addresses used by a lab and its guest clusters.

    `lab_file` is the file that a scenario took the lab from, if that is outside the scenario's folder.
    """
    found = [] if lab_file is None else [HostAccess("`lab`", "reads the file", str(lab_file))]
    found += [] if is_loopback(lab.bind) else [HostAccess("[network]", "listens at the address", lab.bind)]
    found += [HostAccess(f"VM {vm.name}", "boots the image", str(vm.image), is_program=True) for vm in lab.real_vms]
    for vm in lab.real_vms:
        if vm.iso_image is not None:
            found.append(HostAccess(f"VM {vm.name}", "reads the ISO", str(vm.iso_image), is_program=True))
        if vm.readiness is not None and vm.readiness.command:
            command = shlex.join(vm.readiness.command)
            found.append(HostAccess(f"the readiness probe of {vm.name}", "runs the command", command))
    for cluster in (lab, *lab.nested):
        found += _of_storage(cluster)
        for role in cluster.roles:
            for resource in role.resources:
                found += _of_resource(role.name, resource)
    return found


def _of_scenario(scenario: Scenario) -> Iterator[HostAccess]:
    """Yield the commands in a scenario's `[verdict]`, and the steps that ask for trust."""
    from model.operations import RegisterVm
    from model.scenario.actions import Submit

    commands = {} if scenario.criteria is None else scenario.criteria.commands
    for key, command in commands.items():
        yield HostAccess(f"`{key}`", "runs the command", command, context=key)
    for number, step in enumerate(scenario.steps, 1):
        operation = step.action.operation if isinstance(step.action, Submit) else None
        if isinstance(operation, RegisterVm) and operation.trust:
            yield HostAccess(f"step {number}", "starts QEMU with the disks of", operation.vm, asks_every_time=True)


def _of_storage(lab: Lab) -> Iterator[HostAccess]:
    if lab.witness_directory is not None:
        yield HostAccess("[witness]", "writes in the folder", str(lab.witness_directory))
    if lab.witness_account is not None:
        yield HostAccess("[witness]", "reads the file", str(lab.witness_account), context="account")
        yield HostAccess("[witness]", "connects to the address", blob_account.load(lab.witness_account).endpoint)
    if lab.portal is not None and lab.portal.chap is not None:
        yield HostAccess("[iscsi]", "reads the file", str(lab.portal.chap), context="chap")


def _of_resource(group: str, resource: ResourceDefinition) -> Iterator[HostAccess]:
    source = f"resource {resource.name!r} of {group}"
    context = json.dumps([resource.type, sorted(resource.outside_access())])  # removing a property has an effect too
    for key, action, target in resource.outside_access():
        yield HostAccess(source, action, target, is_program=key == "script_file", context=context)
