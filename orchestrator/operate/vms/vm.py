"""Read the state of one VM."""

from model.cluster.vocabulary import GroupState
from model.errors import Exit, Failure
from model.status.view import GroupView
from orchestrator.observe.observer import Observer


async def state(observer: Observer, vm: str) -> GroupView:
    """Return a VM's row from the cluster status. Raises Failure if no node responds."""
    row = (await observer.poll()).group(vm)
    if row is None:
        raise Failure(Exit.UNREACHABLE, "no node is responding", "see `hvc status`")
    return row


def is_off(row: GroupView) -> bool:
    """Return True if a VM is offline or failed, and the cluster will not try to start it."""
    return row.state in (GroupState.OFFLINE, GroupState.FAILED) and not row.desired_online
