"""The commands that change the settings of a running cluster, keep them in a file, and put them back."""

from __future__ import annotations

import tomllib
from typing import TYPE_CHECKING, Any, Final

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import LabSelector, lab_options, operate
from orchestrator.errors import Exit, Failure

if TYPE_CHECKING:
    pass


_KINDS: Final = ("same-node", "different-node", "same-fault-domain", "different-fault-domain")
_LEVELS: Final = ("site", "rack", "chassis")
_OWNERS: Final = ("preferred", "possible")
_LISTS: Final = ("anti_affinity_class_names", "monitored_services")


@click.group("set")
def set_() -> None:
    """Change a group, a node's vote or the quorum while the cluster runs."""


@set_.command("group")
@click.argument("vm", shell_complete=complete.groups)
@click.argument("settings", nargs=-1, required=True, metavar="KEY=VALUE...")
@lab_options
def group(vm: str, settings: tuple[str, ...], selector: LabSelector) -> None:
    """Change the policy of a VM, its preferred or its possible owners; what is not named stays.

    Keys and values are those of [[vm]] in a lab file; "default" is the value of a new VM.

    \b
    hvc set group D1 priority=high
    hvc set group D1 preferred=HyperV-1,HyperV-2 auto_failback=true failback_window=[22,4]
    hvc set group D1 anti_affinity_class_names=web restart_threshold=default
    hvc set group D1 monitored_services=journal,spooler
    """
    from orchestrator.operate import settings as changes

    asked = {key: _value(key, text) for key, text in map(_split, settings)}
    operate(selector, lambda observer: changes.set_group(observer, vm, asked))


@set_.command("node")
@click.argument("name")
@click.option("--weight", type=click.IntRange(0, 1), required=True, help="NodeWeight: 1 to vote, 0 not to.")
@lab_options
def node(name: str, weight: int, selector: LabSelector) -> None:
    """Give a node a vote or take it away; it stays a member and keeps its VMs.

    \b
    hvc set node HyperV-3 --weight 0
    """
    from orchestrator.operate import nodes

    operate(selector, lambda observer: nodes.set_node(observer, name, 1 if weight else 0))


@set_.command("cluster")
@click.argument("settings", nargs=-1, required=True, metavar="PROPERTY=VALUE...")
@lab_options
def cluster(settings: tuple[str, ...], selector: LabSelector) -> None:
    """Change properties of the cluster that may change while it runs; `hvc get cluster -o yaml` shows all.

    \b
    hvc set cluster lower_quorum_priority_node_id=2
    hvc set cluster AutoBalancerMode=0 QuarantineThreshold=5
    """
    from orchestrator.operate import settings as changes

    asked: dict[str, int | bool] = {}
    for key, text in map(_split, settings):
        (name,) = changes.properties({key: 0})
        words = {"true": 1, "false": 0}
        if text.lower() not in words and not text.lstrip("-").isdecimal():
            raise Failure(Exit.USAGE, f"{text!r} is no value of {name}", "write a whole number, true or false")
        asked[name] = words[text.lower()] if text.lower() in words else int(text[:18])
    operate(selector, lambda observer: changes.set_cluster(observer, asked))


@set_.command("quorum")
@click.option("--node-majority", is_flag=True, help="The nodes' votes alone count.")
@click.option("--disk-witness", metavar="DISK", help="The disk witness of the lab is used, such as LUN1.")
@click.option("--disk-only", metavar="DISK", help="The disk witness of the lab has the only vote, such as LUN1.")
@click.option("--file-share-witness", is_flag=True, help="The file share witness of the lab is used.")
@click.option("--cloud-witness", is_flag=True, help="The cloud witness of the lab is used.")
@lab_options
def quorum(
    node_majority: bool,
    disk_witness: str | None,
    disk_only: str | None,
    file_share_witness: bool,
    cloud_witness: bool,
    selector: LabSelector,
) -> None:
    """Give up the witness that the lab file names, or use it again; votes follow one at a time.

    A disk is called as `hvc get quorum` shows it, or by its LUN.

    \b
    hvc set quorum --node-majority
    hvc set quorum --disk-witness LUN1
    hvc set quorum --disk-only LUN1        as long as one node has the disk there is quorum, and no longer
    """
    from orchestrator.operate import settings as changes

    given: dict[changes.Witness, bool] = {
        "none": node_majority,
        "disk": disk_witness is not None,
        "disk-only": disk_only is not None,
        "file-share": file_share_witness,
        "cloud": cloud_witness,
    }
    wanted = [witness for witness, said in given.items() if said]
    if len(wanted) != 1:
        raise Failure(Exit.USAGE, "it is not clear which quorum is meant", "give one option of `hvc set quorum`")
    operate(selector, lambda observer: changes.set_quorum(observer, wanted[0], disk_witness or disk_only))


@set_.command("affinityrule")
@click.argument("name")
@click.option("--kind", type=click.Choice(_KINDS, case_sensitive=False), help="What it asks for; a new one needs it.")
@click.option("--level", type=click.Choice(_LEVELS), help="Of fault domains; a site where nothing is said.")
@click.option("--add", "added", multiple=True, metavar="VM", help="This VM as well; may be given several times.")
@click.option("--drop", "dropped", multiple=True, metavar="VM", help="This VM no more.")
@click.option("--soft/--hard", default=None, help="Whether it gives way where no node fits.")
@lab_options
def affinityrule(
    name: str,
    kind: Any,
    level: Any,
    added: tuple[str, ...],
    dropped: tuple[str, ...],
    soft: bool | None,
    selector: LabSelector,
) -> None:
    """Make an affinity rule or change one. It binds placements to come, and moves nothing by itself.

    \b
    hvc set affinityrule apart --kind different-node --add D1 --add D2
    """
    from orchestrator.operate import settings as changes

    operate(selector, lambda observer: changes.set_affinity_rule(observer, name, kind, level, added, dropped, soft))


def _split(setting: str) -> tuple[str, str]:
    key, equals, value = setting.partition("=")
    if not equals or not key or not value:
        raise Failure(
            Exit.USAGE,
            f"{setting!r} is no setting",
            "write KEY=VALUE, such as priority=high; KEY=default takes it back",
        )
    return key.strip().replace("-", "_"), value.strip()


def _value(key: str, text: str) -> Any:
    """A value as a lab file would have it; a bare word is a text, and words with commas are a list of them."""
    words = [word.strip() for word in text.split(",")]
    if key in _OWNERS:
        return text if text == "default" else words
    try:
        return tomllib.loads(f"{key} = {text}")[key]
    except tomllib.TOMLDecodeError:
        return words if key in _LISTS and text != "default" else text
