"""The list of mutants: deliberate protocol bugs that the simulator must detect.

They are defined in the `in_*` modules. Those in `in_nesting` need nested labs and are not listed here.
"""

from tests.mutants.in_checkpoints import CHECKPOINTS
from tests.mutants.in_disks import DISKS
from tests.mutants.in_file_witness import FILE_WITNESS
from tests.mutants.in_forcing import FORCING
from tests.mutants.in_health import HEALTH
from tests.mutants.in_images import IMAGES
from tests.mutants.in_layers import LAYERS
from tests.mutants.in_layout import LAYOUT
from tests.mutants.in_migration import MIGRATION
from tests.mutants.in_placement import PLACEMENT
from tests.mutants.in_raft import RAFT
from tests.mutants.in_requests import REQUESTS
from tests.mutants.in_resiliency import RESILIENCY
from tests.mutants.in_roles import ROLES
from tests.mutants.in_saving import SAVING
from tests.mutants.in_timing import TIMING
from tests.mutants.in_volumes import VOLUMES
from tests.mutants.in_votes import VOTES
from tests.mutants.in_witness import WITNESS
from tests.mutants.in_witness_changes import WITNESS_CHANGES
from tests.mutants.patching import Mutant

MUTANTS: tuple[Mutant, ...] = (
    *RAFT, *WITNESS, *FILE_WITNESS, *DISKS, *RESILIENCY, *FORCING, *MIGRATION, *ROLES, *SAVING, *VOTES, *VOLUMES,
    *WITNESS_CHANGES, *PLACEMENT,
    *CHECKPOINTS,
    *HEALTH,
    *LAYOUT,
    *REQUESTS,
    *IMAGES,
    *LAYERS,
    *TIMING,
)  # fmt: skip


def named(name: str) -> Mutant:
    """Return the mutant with this name, or raise KeyError."""
    for mutant in MUTANTS:
        if mutant.name == name:
            return mutant
    raise KeyError(name)
