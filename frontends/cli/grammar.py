"""The grammar of `hvc`: the kinds of object, and what to type in place of a command that does not exist.

`get`, `add`, `set` and `remove` come first and take a kind of `KINDS`. Any other action follows the name of its object,
as in `hvc vm export`, or is a short verb for a lab, a fault or a move. See decision 0082.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

VERBS: Final = ("get", "add", "set", "remove")


@dataclass(frozen=True, slots=True)
class SecondTable:
    """Another table of a kind, which a flag of `hvc get` selects. Its name in the API is KIND-FLAG."""

    flag: str
    help: str


@dataclass(frozen=True, slots=True)
class ObjectKind:
    """A kind of object. `hvc get` lists every kind.

    Attributes:
        summary: The help of `hvc get` for it, unless that command is written by hand.
        cmdlet: The cmdlet whose columns it has, or "".
        instead: The remedy for each of `add`, `set` and `remove` that is not a command for this kind.
        second_table: The table that a flag selects, if it has one.
        synonyms: Words that people use for it. They are errors that give the right word.
    """

    summary: str = ""
    cmdlet: str = ""
    instead: Mapping[str, str] = field(default_factory=dict)
    second_table: SecondTable | None = None
    synonyms: tuple[str, ...] = ()


def _instead(remedy: str, verbs: str = "add set remove") -> dict[str, str]:
    return dict.fromkeys(verbs.split(), remedy)


_RECORDED: Final = _instead("the lab records it, and it can only be read")

KINDS: Final[Mapping[str, ObjectKind]] = {
    "vm": ObjectKind("List VMs with their owner and state.", "Get-ClusterGroup"),
    "node": ObjectKind("List nodes and their state.", "Get-ClusterNode", synonyms=("host",)),
    "group": ObjectKind(
        "List all groups: VMs and other roles.",
        "Get-ClusterGroup",
        second_table=SecondTable("core", "List Cluster Group and Available Storage instead."),
        synonyms=("role",),
    ),
    "resource": ObjectKind(
        "List resources, including the witness.",
        "Get-ClusterResource",
        second_table=SecondTable("core", "List the cluster's name, address and witness instead."),
    ),
    "resourcedependency": ObjectKind(
        "List the dependencies of each resource.",
        "Get-ClusterResourceDependency",
        _instead("use `hvc set resource NAME depends='[A] AND [B]'`"),
    ),
    "ownernode": ObjectKind(
        "List preferred and possible owners.",
        "Get-ClusterOwnerNode",
        _instead("use `hvc set group NAME preferred=NODE,... possible=NODE,...`"),
    ),
    "volume": ObjectKind(
        "List shared volumes and their coordinators.",
        "Get-ClusterSharedVolume",
        {"set": "use `hvc set disk` for its name or folder, `hvc volume grow` or `hvc volume redirect`"},
        second_table=SecondTable("per-node", "Show how each node reaches each volume (Get-ClusterSharedVolumeState)."),
        synonyms=("sharedvolume", "csv"),
    ),
    "disk": ObjectKind(
        "List the cluster's disks and what uses them.",
        second_table=SecondTable(
            "addable", "List the unused LUNs that `hvc add disk` can add (Get-ClusterAvailableDisk)."
        ),
        synonyms=("availabledisk",),
    ),
    "checkpoint": ObjectKind(
        "List the checkpoints of all VMs, or of the named VMs.",
        "Get-VMSnapshot",
        {"set": "use `hvc checkpoint rename` or `hvc checkpoint restore`"},
        synonyms=("snapshot",),
    ),
    "vhd": ObjectKind(
        "List all virtual disks, or those with the given paths, file names or VMs.",
        "Get-VHD",
        {"set": "use `hvc vhd grow` or `hvc vhd move`"},
    ),
    "device": ObjectKind(
        "List the drives and network adapters of all VMs, or of the named VMs.",
        instead={"set": "use `hvc set vm VM DEVICE.KEY=VALUE`, as in `hvc set vm D1 DvdDrive0.Path=`"},
    ),
    "switch": ObjectKind(
        "List each host's virtual switches.",
        instead={"set": "a switch has no settings; use `hvc add switch` or `hvc remove switch`"},
    ),
    "quorum": ObjectKind(
        "Show the witness and the votes.",
        "Get-ClusterQuorum",
        _instead("use `hvc set quorum` to add or remove the witness", "add remove"),
        synonyms=("witness",),
    ),
    "network": ObjectKind(
        "List cluster networks.",
        "Get-ClusterNetwork",
        {
            "add": "cluster networks come from the lab file; `hvc add switch` creates a network for VMs",
            "remove": "use `hvc set network NAME --role none` to stop using it",
        },
    ),
    "networkinterface": ObjectKind(
        "List each node's network interfaces.",
        "Get-ClusterNetworkInterface",
        _instead("each node has one for each network; use `hvc set network`, or `hvc cut` to break one"),
    ),
    "faultdomain": ObjectKind(
        "List sites and their nodes.",
        "Get-ClusterFaultDomain",
        synonyms=("site",),
    ),
    "affinityrule": ObjectKind(
        "List affinity rules.", "Get-ClusterAffinityRule", {"add": "use `hvc set affinityrule NAME --new`"}
    ),
    "groupset": ObjectKind(
        "List group sets, which define the start order.",
        "Get-ClusterGroupSet",
        {"add": "use `hvc set groupset NAME --new`"},
    ),
    "cluster": ObjectKind("Show the cluster; -o yaml adds its properties.", "Get-Cluster"),
    "description": ObjectKind(
        "List the descriptions that are set.",
        instead=_instead('use `hvc set description TEXT`; the text "" removes one', "add remove"),
    ),
    "parameter": ObjectKind(
        "List the properties that `hvc set parameter` has stored. They have no effect.",
        instead=_instead("use `hvc set parameter NAME`, which resets it unless you give --value", "add remove"),
    ),
    "log": ObjectKind(instead=_RECORDED),
    "event": ObjectKind(instead=_RECORDED),
    "lun": ObjectKind(
        "List the array's LUNs; -o wide adds I/O counts and masking.",
        instead={
            "add": "`hvc add disk` and `hvc add volume` create a LUN, and `hvc lun import` copies one from a file",
            "set": "use `hvc volume grow` for the LUN of a volume, or `hvc lun format` to erase one",
            "remove": "a LUN stays on the array; `hvc remove disk` releases it, and `hvc lun format` erases it",
        },
    ),
    "reservation": ObjectKind(
        "List registered keys and reservation holders.",
        instead=_instead("a node reserves a disk when it needs it; use `hvc online` or `hvc move`", "add set"),
    ),
    "target": ObjectKind("List the array's targets and portals.", instead=_instead("the lab file defines them")),
    "session": ObjectKind(
        "List the array's I_T nexuses; -o wide adds I/O counts and latency.",
        instead=_instead("hosts log in by themselves; use `hvc cut NODE array` and `hvc heal NODE`"),
    ),
    "counter": ObjectKind("Show the array's counters, which reset when it restarts.", instead=_RECORDED),
    "journal": ObjectKind(instead=_RECORDED),
    "inventory": ObjectKind(
        instead=_instead("it follows from the nodes; use `hvc add node` or `hvc remove node`"),
    ),
}

REPLACED: Final[Mapping[str, str]] = {
    # Commands of earlier versions.
    "add role": "`hvc vm cluster` for a VM, or `hvc add group` for another role",
    "checkpoint remove": "`hvc remove checkpoint`",
    "checkpoint settings": "`hvc settings save`",
    "checkpoint vm": "`hvc add checkpoint`, or `hvc vhd export` to write a file",
    "get availabledisk": "`hvc get disk --addable`",
    "get coregroup": "`hvc get group --core`",
    "get coreresource": "`hvc get resource --core`",
    "get csv": "`hvc get volume --per-node`",
    "register vm": "`hvc vm register`",
    "remove config": "`hvc node clear`",
    "remove role": "`hvc vm uncluster` for a VM, or `hvc remove group` for another role",
    "restore settings": "`hvc settings restore`",
    "restore vm": "`hvc checkpoint restore`, or `hvc vm restore` for a file",
    "storage cancel": "`hvc vhd cancel-move`",
    "storage export": "`hvc lun export`",
    "storage format": "`hvc lun format`",
    "storage hold": "`hvc vhd hold`",
    "storage import": "`hvc lun import`",
    "storage move": "`hvc vm move-storage`",
    "storage release": "`hvc vhd release`",
    "storage rename": "`hvc set disk`",
    "test cluster": "`hvc cluster test`",
    "volume check": "`hvc lun check`",
    "volume extract": "`hvc lun extract`",
    "volume ls": "`hvc lun ls`",
    # Commands that people know from other tools.
    "evict": "`hvc remove node`",
    "export": "`hvc vm export`",
    "failover": "`hvc move`",
    "migrate": "`hvc move`",
    "pause": "`hvc drain`",
    "rename": "`hvc vm rename`",
    "restart": "`hvc kill NAME` and `hvc start NAME`",
    "version": "`hvc --version`",
}
"""What to use in place of words that are not a command."""

REPLACED_OPTIONS: Final[Mapping[tuple[str, str], str]] = {
    ("console", "--name"): "--allow-host",
    ("down", "--keep-data"): "`hvc down` alone, which keeps the data",
    ("exec", "-n"): "--no-input",
    ("get log", "--level"): "--log-level",
    ("get log", "--time-span"): "--since with a unit, such as 5m",
    ("move", "--node"): "--to",
    ("move", "--volume"): "`hvc volume move`",
    ("new compose", "--output"): "--destination",
    ("new compose", "-o"): "--destination",
    ("run", "--image"): "--container-image",
    ("run", "--name"): "--lab, or --project with --compose",
    ("set groupset", "--delay"): "--startup-delay-s",
    ("sim explore", "--lab"): "`hvc sim explore FILE`",
    ("sim run", "--lab"): "--lab-file",
    ("start", "-cq"): "--clear-quarantine",
    ("start", "-fq"): "--force-quorum",
    ("start", "-ips"): "--ignore-persistent-state",
    ("start", "-pq"): "--prevent-quorum",
    ("why", "--generation"): "--fencing-token",
    ("why", "--token"): "--fencing-token",
}
"""What to use in place of a command's option of an earlier version."""

_VERB_SYNONYMS: Final = {"list": "get", "ls": "get", "show": "get", "create": "add", "delete": "remove", "rm": "remove"}


def with_present_options(line: str, command: str) -> str:
    """Return a command line that an earlier version has stored, with the present names of the options of `command`."""
    return shlex.join(REPLACED_OPTIONS.get((command, word), word) for word in shlex.split(line))


def remedy_for_command(words: Sequence[str]) -> str:
    """Return what to type in place of words that are not a command, or "" if the grammar has no answer.

    `words` are the arguments of `hvc`. Only the first two count.
    """
    first, second = (*words, "")[:2]
    if replacement := REPLACED.get(f"{first} {second}") or REPLACED.get(first):
        return f"use {replacement}"
    for verb, noun in ((first, second), (second, first)):
        verb, kind = _VERB_SYNONYMS.get(verb, verb), _kind_meant(noun)
        if verb in VERBS and kind:
            return KINDS[kind].instead.get(verb, f"use `hvc {verb} {kind}`")
    if first in _VERB_SYNONYMS:
        return f"use `hvc {_VERB_SYNONYMS[first]}`"
    return ""


def remedy_for_first_word(word: str) -> str:
    """Return what to type in place of a first word that is a kind or was a group of commands, or else ""."""
    if kind := _kind_meant(word):
        return f"the verb comes first, as in `hvc get {kind}`"
    replacements = [new for old, new in REPLACED.items() if old.startswith(f"{word} ")]
    return f"use {', '.join(replacements)}" if replacements else ""


def _kind_meant(word: str) -> str:
    """Return the kind for its word or a synonym, in any case and number, or else ""."""
    word = word.lower()
    singulars = {word, word.removesuffix("s"), word.removesuffix("es"), f"{word.removesuffix('ies')}y"}
    return next((name for name, kind in KINDS.items() if singulars & {name, *kind.synonyms}), "")
