"""Requests with expected and unexpected replies, shared by the simulator and the real-process tests.

None of CASES changes the lab, so all of them can run in one.
"""

import re
from typing import Final, NamedTuple

from model.lab.scenario_file import Scenario, parse

LAB: Final = "lab = { nodes = 1, vms = 1, witness = false }"


class ReplyCase(NamedTuple):
    """The keys of a scenario's only step, and a regular expression for its problem, or "" if it passes."""

    keys: str
    problem: str

    def scenario(self) -> Scenario:
        return parse("replies", f'why = "a test"\n{LAB}\nstep = [{{ {self.keys} }}]')

    def check(self, problem: str) -> None:
        assert re.fullmatch(self.problem, problem), (self.keys, problem)


_MOVE: Final = 'do = "move", vm = "D1"'
_NO_CANDIDATE: Final = r"step 1: the request was refused with the code 'no-candidate' \(no other node can take D1.*\)"
CASES: Final = {
    "refused": ReplyCase(_MOVE, f'{_NO_CANDIDATE}; if that is correct, add reply = "no-candidate"'),
    "refused while waiting": ReplyCase(
        f'{_MOVE}, expect = {{ within_s = 9000, down = "D1" }}', f"{_NO_CANDIDATE}; if that is correct.*"
    ),
    "expected code": ReplyCase(f'{_MOVE}, reply = "no-candidate"', ""),
    "expected reason": ReplyCase(f'{_MOVE}, reply = "no other node"', ""),
    "one of several": ReplyCase(f'{_MOVE}, reply = ["ok", "no-candidate"]', ""),
    "any": ReplyCase(f'{_MOVE}, reply = "any"', ""),
    "other code": ReplyCase(
        f'{_MOVE}, reply = "locked"', f"{_NO_CANDIDATE}, but the step expects 'locked'; .* set reply = \"no-candidate\""
    ),
    "not refused": ReplyCase(
        'do = "online", name = "D1", reply = "refused"', "step 1: the request succeeded .* expects 'refused'; .*"
    ),
    "stop": ReplyCase('do = "stop", name = "HyperV-1"', "step 1: the request was refused with the code 'quorum'.*"),
}

OVERWRITES: Final = f"""
why = "The lab refuses to put a VM on a LUN that holds a volume. Without that check, the nodes refuse."
{LAB}
step = [
    {{ do = "add_volume", disk = "LUN 9", size = "16 MiB", retry = true }},
    {{ do = "remove_volume", volume = "Volume1", retry = true }},
    {{ do = "remove_disk", disk = "LUN 9", retry = true }},
    {{ do = "add_vm", name = "New", storage = "LUN 9", retry = true, reply = "holds a shared volume" }},
    {{ do = "add_vm", name = "New", storage = "LUN 9", retry = true, skip_lun_check = true, reply = "stays reserved" }},
]
"""
"""A scenario that passes only if the lab checks a LUN as `hvc` does, unless a step says otherwise."""
