"""Records the facts for a change of the core groups, from the difference between two records."""

from model.cluster.core_groups import WITNESS, CoreGroups, CoreResource
from model.cluster.settings import AVAILABLE_STORAGE, CORE_GROUP
from model.cluster.vocabulary import ResourceState
from model.history.facts import FactKind
from node.core.interface.outbox import Outbox


def note_core_groups(out: Outbox, before: CoreGroups, after: CoreGroups) -> None:
    """Record each change of an owner, of a planned move and of a resource's state."""
    if after.owner != before.owner:
        out.fact(FactKind.CORE_GROUP_MOVED, after.reason, core_group=CORE_GROUP, owner=after.owner)
    elif after.moving_to != before.moving_to:
        target = after.moving_to or before.moving_to
        out.fact(FactKind.CORE_MOVE_CHANGED, after.reason, core_group=CORE_GROUP, target=target)
    if after.storage_owner != before.storage_owner:
        reason, owner = after.storage_reason, after.storage_owner
        out.fact(FactKind.CORE_GROUP_MOVED, reason, core_group=AVAILABLE_STORAGE, owner=owner)
    for resource in after.resources:
        was = before.resource(resource.key).state
        if resource.state is not was:
            reason = f"{was.name} to {resource.state.name}: {resource.reason}"
            out.fact(
                _kind_of(resource), reason, core_group=CORE_GROUP, resource=resource.key, state=resource.state.name
            )


def _kind_of(resource: CoreResource) -> FactKind:
    has_own_events = resource.key == WITNESS and not resource.failing  # such as 1038 and 1562
    if resource.state is ResourceState.FAILED and not has_own_events:
        return FactKind.CORE_RESOURCE_FAILED
    return FactKind.CORE_RESOURCE_CHANGED
