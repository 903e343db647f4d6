"""Applies the configured LUNs and masks when the array starts. It never deletes a LUN."""

from collections import defaultdict
from collections.abc import Callable
from functools import partial

from model.cluster.vocabulary import LunId
from model.vms.guest_network import INITIATOR_PREFIX
from runtime.process.config import COPY_INITIATOR_PREFIX, ArrayConfig
from san.core.interface import AdminEvent, CreateLun, Mask, ResizeLun, Unmask

from .backing_store import Media
from .driver import Target


class SetupError(Exception):
    """The configuration asks for LUNs, targets or secrets that cannot be set up."""


async def set_up_luns(target: Target, media: Media, config: ArrayConfig) -> None:
    """Create, grow, mask and unmask LUNs as configured, but keep an administrator's masks. Raises SetupError."""
    for vm, luns in config.guest_luns.items():
        for lun in sorted(luns.intersection(media.images)):
            _require_unused_by_hosts(media, lun, vm)
    for lun, blocks in config.luns:
        if lun not in media.images:
            await _administer(target, f"--lun {lun}:{blocks}", partial(CreateLun, lun=lun, blocks=blocks))
        elif not config.keep_sizes:
            await _administer(target, f"--lun {lun}:{blocks}", partial(ResizeLun, lun=lun, blocks=blocks))
    for lun, wanted in _initiators_by_lun(config).items():
        present = set(media.images[lun].initiators if lun in media.images else ())
        for name in sorted(present - wanted):
            if config.replace_masks and not name.startswith(COPY_INITIATOR_PREFIX):
                await _administer(target, f"hiding LUN {lun} from {name}", partial(Mask, lun=lun, initiator=name))
        hidden = set(media.images[lun].hidden_from if lun in media.images else ())
        for name in sorted(wanted - present - hidden):
            await _administer(target, f"--unmask {lun}:{name}", partial(Unmask, lun=lun, initiator=name))


def _require_unused_by_hosts(media: Media, lun: LunId, vm: str) -> None:
    """Refuse to hand guests a used LUN. It may be a volume that was added later, which the lab file does not show."""
    image = media.images[lun]
    belongs_to_guests = any(name.startswith(INITIATOR_PREFIX) for name in image.initiators)
    if not belongs_to_guests and (image.registrations or media.has_data(lun)):
        raise SetupError(
            f"the guest of {vm} cannot get LUN {lun}, which belongs to the hosts and has been used; "
            "put a new [[lun]] in iscsi_luns, or start over with `hvc up --fresh` (all data is lost)"
        )


def _initiators_by_lun(config: ArrayConfig) -> dict[LunId, set[str]]:
    initiators: dict[LunId, set[str]] = defaultdict(set)
    for mask in config.masks:
        for lun in mask.luns:
            initiators[lun].update(mask.initiators)
    return initiators


async def _administer(target: Target, action: str, make_event: Callable[[int], AdminEvent]) -> None:
    reply = await target.administer(make_event)
    if reply.error is not None:
        raise SetupError(f"{action}: {reply.error.value}")
