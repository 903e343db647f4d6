"""The stories that there are, each with what it shows.

A story's own module is imported only when it is played.
"""

from __future__ import annotations

import importlib
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final, cast

from orchestrator.errors import Failure

if TYPE_CHECKING:
    from collections.abc import Callable

    from .steps import DemoStep

DEFAULT: Final = "host-cluster"


@dataclass(frozen=True, slots=True)
class Entry:
    """One story: the module and function that make its steps, its lab in `lab_files`, and what it shows."""

    module: str
    function: str
    lab: str
    title: str
    shows: str

    def steps(self) -> tuple[DemoStep, ...]:
        """The steps of one telling; they share what they remember."""
        make = getattr(importlib.import_module(f".{self.module}", __package__), self.function)
        return cast("Callable[[], tuple[DemoStep, ...]]", make)()


DEMOS: Final = {
    DEFAULT: Entry(
        "host_cluster",
        "steps",
        "HOST_CLUSTER",
        "Host cluster",
        "a VM whose host dies or freezes restarts on the next one",
    ),
    "inside-failure": Entry(
        "inside_failure",
        "follows_its_disk",
        "INSIDE_FAILURE",
        "Why a failure inside a VM follows its disk",
        "a corrupted VM is as broken on every host; a guest cluster goes on",
    ),
    "guest-cluster": Entry(
        "guest_clusters",
        "guest_cluster",
        "GUEST_CLUSTER",
        "Guest cluster on two hosts",
        "a cluster of VMs: one dies, then a host; their role goes on",
    ),
    "single-host": Entry(
        "guest_clusters",
        "single_host",
        "SINGLE_HOST",
        "Guest cluster on one host",
        "all its VMs on one host: that survives a VM, not the host",
    ),
    "recovery": Entry(
        "inside_failure",
        "recovery",
        "RECOVERY",
        "Recovery from one VHD file",
        "a file brings a corrupted VM back, as it was when it was written",
    ),
    "both": Entry(
        "guest_clusters",
        "both",
        "BOTH",
        "Guest cluster on a host cluster",
        "VMs clustered on clustered hosts: the role goes on, the lost VM returns",
    ),
}


def lab_text(name: str) -> str:
    """The lab file of one of DEMOS."""
    from . import lab_files

    return cast("str", getattr(lab_files, DEMOS[name].lab))


async def run(name: str, home: Path, connection_loss: bool) -> bool:
    """Play one of DEMOS in a terminal; True if every promise held. Leaves no process, port or file behind.

    Who owns what is drawn whenever that has changed. Raises Failure for a story that did not come to its first broken
    promise.
    """
    from orchestrator.observe.terminal_narrator import TerminalNarrator

    from . import lab_files, topology
    from .outcomes import table
    from .stage import open_stage

    entry, narrator, drawn = DEMOS[name], TerminalNarrator(), None
    narrator.chapter(entry.title)
    try:
        async with open_stage(home, lab_files.read(lab_text(name), connection_loss), narrator) as stage:
            for step in entry.steps():
                await step.play(stage)
                scene = await stage.scene()
                if scene != drawn:
                    narrator.show(topology.draw(scene))
                    drawn = scene
            narrator.chapter("What each fault did")
            narrator.show(table(stage.outcomes))
    except Failure as error:
        if not narrator.failures:
            raise
        narrator.check(False, "", f"the story cannot go on: {error.text}")
    return narrator.end()
