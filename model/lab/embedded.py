"""Reads the `lab` key of a scenario: the path of a lab file, the same contents inline, or the short form."""

from pathlib import Path

from model.formats.toml_reader import Table
from model.values import replace

from . import guest_clusters, lab_file, short_form
from .lab import Lab
from .storage import check_local_path


def lab_path(parent: Table) -> Path | None:
    """Return the lab file that `parent` names, or None if it has no such path. It is relative to the parent's file."""
    text = parent.values.get("lab")
    return Path(parent.report.file).parent / text if isinstance(text, str) else None


def read_lab(parent: Table, name: str) -> Lab | None:
    """Return the lab of `parent`, or None if it names a file that cannot be used. Problems go to the parent's report.

    `name` names the cluster of a lab in the short form. A lab with problems is good only for looking up names.
    """
    if (path := lab_path(parent)) is not None:
        return _read_file(parent, path) if check_local_path(parent, "lab", parent.values["lab"]) else None
    report = parent.report.within((*parent.path, "lab"))
    document = parent.values.get("lab")
    if not isinstance(document, dict) or not document.keys() & {"cluster", "node"}:
        document, report.aliases = short_form.expand(parent.table("lab", short_form.SHORT_KEYS), name)
    return lab_file.read(report, document, in_scenario=True)


def _read_file(parent: Table, path: Path) -> Lab | None:
    """Read a lab file. The path may come from an untrusted file, so devices and other kinds of file are refused."""
    try:
        if path.suffix == ".toml" and path.is_file():
            return lab_file.load(path)
        parent.error("lab", f"there is no lab file {path}", "name a .toml file, relative to this file")
    except OSError as error:
        parent.error("lab", f"cannot read {path}: {error.strerror}", "check the path and its permissions")
    except lab_file.LabInvalid as error:
        for problem in error.problems:
            parent.error("lab", f"{problem.file}:{problem.line}: {problem.text}", problem.remedy)
    return None


def at_time_scale(lab: Lab, scale: float) -> Lab:
    """Return the lab with this `time_scale` in all of its clusters."""
    hosts, *nested = (
        replace(cluster_lab, properties=replace(cluster_lab.properties, time_scale=scale))
        for cluster_lab in (lab, *lab.nested)
    )
    return guest_clusters.combine_labs(hosts, nested)
