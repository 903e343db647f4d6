"""What several pages show alike: a list of facts, the drawing of a scene, and the versions of Windows Server."""

from __future__ import annotations

import html
from collections.abc import Callable
from typing import Final

from nicegui import events, ui

from frontends.api.feed.scene import Scene, changes, copied
from frontends.console.feed.shown import Shown
from model.history.facts import FactKind
from orchestrator.observe.logs import stamp
from orchestrator.observe.narrator import FAILOVER_FACTS
from orchestrator.observe.records import RecordedFact, with_node_names

# ----------------------------------------------------------------------------------------------------------------------
# Facts as people read them on a page: when, who, and what.


def matters(fact: RecordedFact) -> bool:
    """Whether a person wants to know of it, who does not look into the cluster service."""
    return fact.kind in FAILOVER_FACTS or fact.kind not in FactKind.__members__


def cells(fact: RecordedFact, lab: Shown) -> str:
    """Time, node and sentence, as HTML elements in that order."""
    kind = FactKind.__members__.get(fact.kind)
    own = kind is not None and kind.meaning in fact.line  # a real cluster's log says it in its own words
    text = with_node_names(f"{kind.meaning}: {fact.reason}" if kind and own else fact.reason, lab.definition)
    group = f"{fact.about['group']}: " if "group" in fact.about and own else ""
    who = lab.definition.node_name(fact.node) if fact.node else "seen here"
    when = stamp(fact.wall_us, local=not lab.virtual, form="%H:%M:%S")
    return f"<time>{when}</time> <span>{html.escape(who)}</span> <span>{html.escape(group + text)}</span>"


# ----------------------------------------------------------------------------------------------------------------------
# The drawing of a scene, on any page that shows one.


class Topology(ui.element, component="topology.js"):
    """A cluster as it is in a scene; a click on a thing calls `picked` with its kind and its name."""

    def __init__(self, scene: Scene, picked: Callable[[str, str], None]) -> None:
        super().__init__()
        self._before = copied(scene)
        self._props["scene"] = self._before

        def pick(event: events.GenericEventArguments) -> None:
            picked(str(event.args["kind"]), str(event.args["name"]))

        self.on("pick", pick)

    def show(self, scene: Scene) -> None:
        """Draw what has changed since the last time."""
        parts = changes(self._before, scene)
        if parts:
            self._before = copied(scene)
            self.run_method("change", parts)

    def choose(self, thing: str) -> None:
        """Mark a thing as chosen."""
        self.run_method("choose", thing)


# ----------------------------------------------------------------------------------------------------------------------
# The versions of Windows Server as people name them.

VERSIONS: Final = {
    "ws2008r2": "Windows Server 2008 R2",
    "ws2012": "Windows Server 2012",
    "ws2012r2": "Windows Server 2012 R2",
    "ws2016": "Windows Server 2016",
    "ws2019": "Windows Server 2019",
    "ws2022": "Windows Server 2022",
    "ws2025": "Windows Server 2025",
}
