"""The impaired links of a simulated lab."""

import math

from model.cluster.vocabulary import NodeId
from model.links.table import LinkKind, LinkShaper


class SimulatedLinks(LinkShaper):
    """Also tells the checkers how much time the impairments can cost."""

    def is_erratic(self, kind: LinkKind, node: NodeId) -> bool:
        """Return True if two messages that cross such a link of a node together can take different times."""
        impairments = (rule.impairment for rule in self.rules if rule.kind is kind and rule.node == node)
        return any(link is not None and (link.jitter_us or link.loss) for link in impairments)

    def worst_delay_us(self, *kinds: LinkKind, node: NodeId | None = None) -> float:
        """Return the most that a round trip on these links can be delayed, at one node or any. It may be infinite."""
        worst = {"out": 0, "in": 0}
        for rule in self.rules:
            link = rule.impairment
            if link is None or rule.kind not in kinds or node not in (None, rule.node):
                continue
            if link.loss or link.max_bytes or link.bytes_per_s:
                return math.inf
            for way in tuple(worst) if rule.direction == "both" else (rule.direction,):
                worst[way] = max(worst[way], link.delay_us + link.jitter_us)
        return sum(worst.values())
