"""What a running lab must check and prepare before it gets another real VM."""

from model.errors import Exit, Failure
from model.vms.guest_network import ARRAY_NAMES, host_name
from orchestrator.driver.compose import Compose
from orchestrator.driver.local import Local
from orchestrator.launch import real_vms
from orchestrator.observe.observer import Observer


async def prepare_machine(observer: Observer, vm: str, memory_mb: int) -> None:
    """Check that this machine can run another real VM, and choose the accelerator. Raises Failure (REFUSED)."""
    driver = observer.driver
    if not isinstance(driver, Compose):  # its nodes use the QEMU in their containers
        others = {group.name: group.vm.memory_mb for group in driver.definition.groups if group.vm.is_real}
        real_vms.check({vm: memory_mb} | others)
    if isinstance(driver, Local):
        await real_vms.choose_accelerator(driver.directory)


async def require_free_host_name(observer: Observer, vm: str) -> None:
    """Raise Failure (REFUSED) if the guests would find something else under a new VM's host name."""
    users = dict.fromkeys(ARRAY_NAMES, "the array")
    for other in observer.driver.definition.real_vms:
        if other.lower() != vm.lower():  # the cluster refuses the same name, with its own error code
            users[host_name(other)] = other
    for floating in (await observer.driver.addresses()).floating:
        users[host_name(floating.name)] = f"the floating address {floating.address}"
    label = host_name(vm)
    if label in users:
        raise Failure(Exit.REFUSED, f"{users[label]} already has the host name {label!r}", "choose another name")
