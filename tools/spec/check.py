"""The searches of the Promela models, and how to run one with spin: `make bench NAME=model-check`.

`SEARCHES` lists each search with its model, bounds, variant and expected result.
"""

import os
import re
import shutil
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

FOLDER: Final = Path(__file__).resolve().parent
HOLDS: Final = "holds"
LIMIT_S: Final = 280
"""The time limit for one search. The longest takes about 20 seconds."""
MEMORY_MB: Final = 3000
_STATISTICS: Final = {
    "states": r"(\S+) states, stored",
    "transitions": r"(\S+) transitions",
    "depth": r"depth reached (\d+)",
    "memory_mb": r"(\S+)\s+memory usage \(Mbyte\)",
}


@dataclass(frozen=True)
class ModelCheck:
    """One search: a model, its macros, and the expected result (HOLDS, or the name of the assertion that must fail)."""

    name: str
    model: str
    macros: tuple[str, ...]
    expected: str
    why: str


W2: Final = ("NODES=2", "WITNESS=1", "TERMS=3", "LOG=2")
N3: Final = ("NODES=3", "WITNESS=0", "TERMS=4", "LOG=2")
P1: Final = ("NODES=3", "PATHS=1", "TOKENS=4")
P2: Final = ("NODES=2", "PATHS=2", "TOKENS=4")
P3: Final = ("NODES=3", "PATHS=1", "TOKENS=3")
V3: Final = ("START=7", "TERMS=2", "LOG=4")
V4: Final = ("START=15", "TERMS=2", "LOG=4")
VW: Final = ("START=7", "TERMS=2", "LOG=5", "WITNESSES")
LEADER, COMMITTED, OWNER = "one_leader_per_term", "committed_entries_survive", "one_owner_per_token"
WRITER, ALONE, REACHED, CAN_FORM = "one_writer", "one_owner", "not_reached", "majority_can_form"

# fmt: off
SEARCHES: Final = (
    ModelCheck("quorum-witness", "quorum", W2, HOLDS, "2 nodes and the disk witness, 3 terms, 2 fencing tokens"),
    ModelCheck("quorum-nodes", "quorum", N3, HOLDS, "3 nodes without a witness, 4 terms, 2 fencing tokens"),
    ModelCheck("takeover-nodes", "takeover", P1, HOLDS, "3 nodes with one path each, 4 fencing tokens"),
    ModelCheck("takeover-paths", "takeover", P2, HOLDS, "2 nodes with two paths each, 4 fencing tokens"),
    ModelCheck("votes-three", "votes", V3, HOLDS, "a changing voter set, initially 3 of 4 voters, 2 terms, 4 entries"),
    ModelCheck("votes-four", "votes", V4, HOLDS, "a changing voter set, initially 4 of 4 voters, 2 terms, 4 entries"),
    ModelCheck("votes-witnesses", "votes", VW, HOLDS, "2 nodes whose witness is replaced, 2 terms, 5 entries"),
    ModelCheck("any-holder", "takeover", (*P3, "PREEMPT_CURRENT_HOLDER"), HOLDS,
        "PREEMPT targets the current holder: steps 3 and 5 alone are enough for safety"),
    ModelCheck("reach-witness", "quorum", (*W2, "REACH_WITNESS_DECIDES"), REACHED,
        "reachability: the witness decides the last term, with everything committed"),
    ModelCheck("reach-last-term", "quorum", (*N3, "REACH_LAST_TERM"), REACHED,
        "reachability: a leader in the last term, with everything committed"),
    ModelCheck("reach-refusal", "takeover", (*P1, "REACH_LATE_WRITE_REFUSED"), REACHED,
        "reachability: the last owner runs its VM, and the previous one gets RESERVATION CONFLICT"),
    ModelCheck("reach-change", "votes", (*V3, "REACH_FINALISED"), REACHED,
        "reachability: a leader in the last term completes a change of the voter set"),
    ModelCheck("reach-new-witness", "votes", (*VW, "REACH_NEW_WITNESS"), REACHED,
        "reachability: the new witness gets its vote after the old one has lost its own"),
    ModelCheck("vote-not-saved", "quorum", (*N3, "VOTE_NOT_SAVED"), LEADER, "a node forgets its vote when it crashes"),
    ModelCheck("vote-not-saved-witness", "quorum", (*W2, "VOTE_NOT_SAVED"), LEADER, "the same, with a witness"),
    ModelCheck("vote-without-log", "quorum", (*N3, "VOTE_WITHOUT_LOG_CHECK"), COMMITTED,
        "a node votes for a candidate with a stale log"),
    ModelCheck("witness-without-log", "quorum", (*W2, "WITNESS_WITHOUT_LOG"), COMMITTED,
        "a node casts the witness's vote without adopting its newer log"),
    ModelCheck("take-longer-log", "quorum", (*N3, "TAKE_LONGER_LOG"), COMMITTED,
        "a nominated node adopts a log that is longer than its own but not newer"),
    ModelCheck("commit-old-terms", "quorum", ("NODES=3", "WITNESS=0", "TERMS=4", "LOG=1", "COMMIT_OLD_TERMS"),
               COMMITTED,
        "entries from older terms are committed by counting replicas"),
    ModelCheck("act-before-commit", "quorum", (*N3, "ACT_BEFORE_COMMIT"), OWNER,
        "an owner acts on an uncommitted assignment"),
    ModelCheck("votes-not-provisional", "votes", (*V3, "SKIP_PROVISIONAL"), CAN_FORM,
        "a new voter set replaces the old one as soon as its entry is appended"),
    ModelCheck("votes-too-early", "votes", (*V3, "FINALISED_EARLY"), CAN_FORM,
        "a change completes before a majority of the new voters has it"),
    ModelCheck("votes-overlap", "votes", (*V3, "OVERLAPPING_CHANGES"), CAN_FORM,
        "a change starts before the previous one has completed"),
    ModelCheck("votes-of-old-terms", "votes", (*V3, "CHANGE_BEFORE_OWN_TERM"), COMMITTED,
        "a leader changes the voter set before it has committed an entry of its own term"),
    ModelCheck("witness-swapped", "votes", (*VW, "SAFETY_ONLY", "WITNESS_SWAPPED"), LEADER,
        "one change gives the old witness's vote to the new witness"),
    ModelCheck("old-witness-erased", "votes", (*VW, "SAFETY_ONLY", "OLD_WITNESS_ERASED"), LEADER,
        "the old witness is erased while a node still has it in its log"),
    ModelCheck("two-challengers", "quorum", (*W2, "CONFLICT_IGNORED"), LEADER,
        "a challenger claims the witness although its PREEMPT failed"),
    ModelCheck("read-before-held", "quorum", (*W2, "READ_BEFORE_HELD"), LEADER,
        "the witness is read before its reservation is held"),
    ModelCheck("witness-released", "quorum", (*W2, "WITNESS_RELEASED"), LEADER,
        "the witness is released when its holder no longer needs it"),
    ModelCheck("clear", "takeover", (*P1, "TAKE_WITH_CLEAR"), WRITER,
        "the LUN is taken with CLEAR and RESERVE, which do not name the previous holder"),
    ModelCheck("released-on-move", "takeover", (*P1, "RELEASED_ON_MOVE"), WRITER,
        "a planned move releases the reservation and unregisters"),
    ModelCheck("holder-unregisters", "takeover", (*P1, "HOLDER_UNREGISTERS"), WRITER,
        "a superseded node unregisters although it is the holder"),
    ModelCheck("newer-keys-ignored", "takeover", (*P1, "NEWER_KEYS_IGNORED"), ALONE,
        "step 3 does not check for keys with newer fencing tokens"),
    ModelCheck("no-step-5", "takeover", (*P2, "NO_STEP_5"), WRITER,
               "other registrations are neither removed nor checked"),
    ModelCheck("unknown-is-success", "takeover", (*P1, "UNKNOWN_IS_SUCCESS"), WRITER,
               "a timed-out PREEMPT counts as done"),
    ModelCheck("token-reused", "takeover", (*P1, "TOKEN_REUSED"), ALONE,
        "a restarted node reuses a fencing token"),
    ModelCheck("register-early", "takeover", (*P1, "REGISTERED_BEFORE_TERMINATED"), WRITER,
        "the new key is registered while the node still runs the old VM"),
)
# fmt: on


def missing_tools() -> list[str]:
    """Return a message, with the remedy, for each missing tool."""
    missing = []
    if shutil.which("spin") is None:
        missing.append("spin is not installed; run apt-get install spin, or see https://spinroot.com")
    if compiler() is None:
        missing.append("no C compiler (cc, gcc or clang) is installed; run apt-get install gcc libc6-dev")
    return missing


def compiler() -> str | None:
    """Return the path of the C compiler: $CC if set, otherwise the first one found."""
    wanted = [os.environ["CC"]] if os.environ.get("CC") else ["cc", "gcc", "clang"]
    return next((found for name in wanted if (found := shutil.which(name))), None)


def verify(search: ModelCheck, folder: Path) -> tuple[str, dict[str, float]]:
    """Generate, compile and run the verifier in `folder`. Return the result and its statistics.

    The result is HOLDS, the name of the assertion that failed, or "incomplete".
    """
    began = time.perf_counter()
    macros = [f"-D{macro}" for macro in search.macros]
    _run_tool(["spin", "-a", *macros, str(FOLDER / f"{search.model}.pml")], folder)
    big = search.expected == HOLDS
    # All variables are global, so partial order reduction gains nothing. Disabling it and state compression finds the
    # same states about 25 % faster.
    options = ["-O2" if big else "-O0", "-w", "-DSAFETY", "-DNOFAIR", "-DNOREDUCE", "-DNOCOMP", f"-DMEMLIM={MEMORY_MB}"]
    _run_tool([compiler() or "cc", *options, "-o", "pan", "pan.c"], folder)
    pan = ["./pan", "-E", "-m20000", "-w24" if big else "-w20"]
    done = subprocess.run(pan, cwd=folder, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    output = done.stdout + done.stderr
    broken = re.search(r"assertion violated \(?(\w+)", output)
    cut_off = re.search(r"max search depth too small|out of memory|Search not completed|pan: reached", output)
    result = broken[1] if broken else "incomplete" if cut_off or "errors: 0" not in output else HOLDS
    figures = {name: float(found[1]) for name, pattern in _STATISTICS.items() if (found := re.search(pattern, output))}
    return result, figures | {"seconds": time.perf_counter() - began}


def counterexample(search: ModelCheck, folder: Path) -> str:
    """Return the steps of the violation that `verify` has found in `folder`, or "" if there is none."""
    model = shutil.copy(FOLDER / f"{search.model}.pml", folder)
    replay = ["spin", "-t", "-p", "-g", *(f"-D{macro}" for macro in search.macros)]
    return "".join(_run_tool([*replay, "-k", str(trail), str(model)], folder) for trail in folder.glob("*.trail"))


def _run_tool(command: list[str], folder: Path) -> str:
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    if done.returncode:
        raise RuntimeError(f"{' '.join(command)}\n{done.stdout}{done.stderr}")
    return done.stdout
