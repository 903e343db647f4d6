"""Checks that health tells the truth: it never calls a VM served, or its lab healthy, while the VM's client is not.

The client's acknowledged writes are the reference. Health does not see them: it has only the nodes' views and its own
client check, as in a running lab.
"""

from collections.abc import Container
from typing import Final

from model.cluster.vocabulary import US_PER_S
from model.links.table import LinkKind
from model.status import health, served
from model.values import replace
from sim.world.vm import ClientCheck

from .exemptions import Exemption
from .lab import CheckedWorld
from .lab_state import lab_state

UNSERVED_BOUND_US: Final = 5 * US_PER_S
"""Health must report a VM whose writes have gone unacknowledged for this long. It is also the polling interval."""


class HealthChecker:
    """Asks for the lab's health whenever a client has been unserved for longer than UNSERVED_BOUND_US."""

    def __init__(self, world: CheckedWorld) -> None:
        self._world = world
        world.after(UNSERVED_BOUND_US, self._poll)

    def _poll(self) -> None:
        world = self._world
        world.after(UNSERVED_BOUND_US, self._poll)
        names = [group.name for group in world.definition.groups if self._is_overdue(group.name)]
        if names:
            self._check(names, is_repeat=False)

    def _check(self, names: list[str], *, is_repeat: bool) -> None:
        world = self._world
        for name in names:
            world.clients.write(name)  # the VM may have recovered since the client last tried
        erratic = set(filter(self._is_on_erratic_link, names))
        check = world.clients.check(names)
        slow: set[str] = set()
        if not is_repeat:
            world.after(served.CHECK_TIMEOUT_US // 2, lambda: slow.update(check.waiting.values()))
        world.after(served.CHECK_TIMEOUT_US, self._compare, names, erratic, check, slow)

    def _is_on_erratic_link(self, name: str) -> bool:
        hosts = (machine.node for machine in self._world.machines.values() if name in machine.vms)
        return any(self._world.shaper.is_erratic(LinkKind.NETWORK, host) for host in hosts)

    def _is_overdue(self, name: str) -> bool:
        return self._world.clients.unserved_us(name) > UNSERVED_BOUND_US

    def _compare(self, names: list[str], erratic: set[str], check: ClientCheck, slow: Container[str] = ()) -> None:
        """Compare health with the writes. The checks of the `slow` VMs took more than half of their time."""
        world = self._world
        errors = world.clients.end_check(check)
        overdue = [name for name in names if self._is_overdue(name)]
        # A VM that recovers just before the deadline can answer the check while the write is still under way.
        if recovering := [name for name in overdue if name in slow and name not in errors]:
            self._check(recovering, is_repeat=True)
            overdue = [name for name in overdue if name not in recovering]
        if not overdue:
            return
        lab = replace(lab_state(world, errors), cut_links="")  # health must not need to know the cause
        is_healthy = health.verdict(lab) is health.Health.HEALTHY
        defined = {group.name for group in world.definition.groups}
        for name in overdue:
            group = lab.cluster.group(name)
            if group is None or name not in defined:
                continue  # the VM was removed, or no node replies
            if is_healthy and group.desired_online and not group.paused:
                claim = "the lab is called healthy"
            elif not served.why_unserved(lab.cluster, errors, name):
                claim = "a VM is called served"
            else:
                continue
            # The check may be lucky while the write beside it is late, and both are right.
            was_lucky = name in erratic and not errors.get(name)
            if not world.excuses(Exemption.ERRATIC_LINK, when=was_lucky):
                unserved_s = world.clients.unserved_us(name) // US_PER_S
                raise world.violation(f"{claim}, but {name} has acknowledged no write for {unserved_s} s")
