"""Check that the data of a stopped lab is readable, before anything is started or written.

    format        the version that last started the lab (see `model.formats.version`)
    options.json  the options of the last `hvc up`
    cluster.json  the initial cluster definition, with the cluster id that all saved state belongs to
    layout        a cache of the groups, volumes and witness, if they have changed since (see `known_layout`)
    applied.json  the lab file as it was last applied (see `applied`)
    lab-file.json the file that the lab belongs to (see `ownership`)
    probes.json   the readiness probes of the lab file
    windows*.json what scripts find on the hosts (see `host_data`)
    genesis/      one marker file for each node that has ever saved state
    data/         one directory for each process; each process checks its own files

Missing or unreadable state raises `Unreadable`. Such a lab is never treated as a new one.
"""

import json
import stat
import subprocess
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from model.changes.keys import HOSTS
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import INITIAL_ID
from model.errors import Exit, Failure
from model.formats import canonical_json, upgrades
from model.formats.version import FORMAT, OTHER_VERSION, PROJECT_FORMAT_SUFFIX, USE_NEWER_VERSION, format_problem
from model.lab.lab import Lab
from model.lab.readiness import ReadinessProbe
from model.values import Value
from runtime.process import durable_files
from runtime.witness import witness_file

from . import host_data, owner, ownership
from .state import START_OVER, LabDir, Unreadable, keep_data_remedy, labs

PROBES_FILE: Final = "probes.json"
ARRAY_DATABASE: Final = "array.sqlite"
ARRAY_CHECK_S: Final = 120.0
_START_PROJECT_OVER: Final = "start over with `docker compose -p {} down --volumes` (the VMs' data is lost)"


class UpOptions(Value):
    """The options of `hvc up` that the next start keeps or mentions."""

    options: tuple[str, ...] = ()


class StoredProbes(Value):
    """The readiness probes, as (VM name, VM id, probe)."""

    probes: tuple[tuple[str, int, ReadinessProbe], ...] = ()


def check_location(directory: LabDir) -> None:
    """Raise Failure REFUSED if a new lab's directory holds other files, or two lab names would differ only by case."""
    if directory.is_lab:
        return
    if directory.path.exists() and any(directory.path.iterdir()):
        remedy = "rename the cluster, or keep labs in another directory with --state"
        raise Failure(Exit.REFUSED, f"{directory.path} exists and is not a lab", remedy)
    for other in labs(directory.path.parent):
        if other.name.lower() == directory.name.lower():
            text = f"lab {other.name!r} exists, and its name differs from {directory.name!r} only by case"
            raise Failure(Exit.REFUSED, text, f"write {other.name!r} in the lab file, or choose another name")


def check_format(directory: LabDir) -> int:
    """Return the format of a lab. Raises Unreadable if this version can neither read nor upgrade it."""
    found = _load(int, directory.format, "restore the file, or remove it unless a newer version wrote the lab")
    return _readable(directory.format, FORMAT if found is None else found, START_OVER)


def require_own_processes(directory: LabDir) -> None:
    """Raise Failure REFUSED if another version has started a lab, so that no process of this one joins it."""
    if check_format(directory) != FORMAT and directory.is_started:
        text = f"an earlier version of hvcluster started lab {directory.title!r}; nothing was changed"
        remedy = (
            f"upgrade it with `hvc down --lab {(directory.hosts or directory).name}` and `hvc up`, which keep its data"
        )
        raise Failure(Exit.REFUSED, text, remedy, code=OTHER_VERSION)


def files_before_upgrade(directory: LabDir) -> dict[Path, bytes | None]:
    """Return the files that an upgrade of a lab replaces, with None for a missing one. Raises Unreadable or OSError."""
    if check_format(directory) == FORMAT:
        return {}
    files = [directory.path / ownership.FILE]
    for there in (directory, *directory.nested_dirs()):
        files += [there.format, there.definition, there.path / PROBES_FILE, there.options, there.applied]
    return {file: file.read_bytes() if file.exists() else None for file in files}


def require_readable_array(folder: Path, remedy: str) -> None:
    """Raise Failure (REFUSED) if the array of a lab that awaits an upgrade would refuse its folder. Changes no file."""
    command = [sys.executable, "-P", "-m", "hvcluster", "--module", "san", "--check", f"--data={folder}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=ARRAY_CHECK_S, check=False)
    if done.returncode:
        reason = done.stderr.strip().removeprefix("san: ")
        text = f"the array cannot start, so the lab stays with the earlier version\n{reason}"
        raise Failure(Exit.REFUSED, text, remedy)


def undo_upgrade(files: Mapping[Path, bytes | None]) -> None:
    """Put back the `files_before_upgrade`, so that the earlier version opens the lab again. Raises OSError."""
    for file, data in files.items():
        if data is None:
            file.unlink(missing_ok=True)
        elif not file.exists():
            durable_files.write(file, data)
        elif file.read_bytes() != data:
            durable_files.write(file, data, stat.S_IMODE(file.stat().st_mode))


def check_project_format(definition: Path, project: str) -> int:
    """Return the format of the compose project that has the file `definition`. Raises as `check_format` does."""
    file = _project_format(definition)
    found = _load(int, file, project_remedy(project))
    if found is None:
        raise Unreadable(file, "the file is missing, but the lab has data", project_remedy(project))
    return _readable(file, found, _START_PROJECT_OVER.format(project))


def save_project_format(definition: Path) -> None:
    """Record that this version writes the volumes of a compose project. Raises OSError."""
    _save(_project_format(definition), FORMAT)


def project_remedy(project: str) -> str:
    """Return what the user can do if one of a compose project's files is missing or damaged."""
    keep = keep_data_remedy(f"the files lun-*.blocks in the volume {project}_array-data")
    return f"{keep}; or {_START_PROJECT_OVER.format(project)}"


def _project_format(definition: Path) -> Path:
    return definition.with_name(definition.name + PROJECT_FORMAT_SUFFIX)


def _readable(file: Path, version: int, start_over: str) -> int:
    if problem := format_problem(version):
        remedy = USE_NEWER_VERSION if version > FORMAT else "use that version, which keeps all data"
        raise Unreadable(file, f"{problem}; nothing was changed", f"{remedy}; or {start_over}")
    return version


def last_options(directory: LabDir) -> tuple[str, ...]:
    """Return the options of the lab's last `hvc up`, such as "--secure". Raises Failure.

    Without a record of them, the lab's credentials still show whether it was secure.
    """
    found = _load(UpOptions, directory.options, "remove the file, and give `hvc up` every option that the lab needs")
    if found is not None:
        return found.options
    with owner.reporting():
        roster = directory.authority.roster()
    return ("--secure",) if roster is not None and roster.secure else ()


def save_options(directory: LabDir, options: tuple[str, ...]) -> None:
    """Store the options of `hvc up`. Raises OSError."""
    _save(directory.options, UpOptions(options))


def check(lab: Lab, directory: LabDir) -> None:
    """Raise Failure REFUSED unless the data in `directory` is complete. Changes no file."""
    check_format(directory)
    known = cluster(directory)
    if not (directory.hosts or directory).has_data:
        return
    if known is None:
        raise Unreadable(directory.definition, "the file is missing, but the lab has data", directory.remedy)
    if directory.hosts is None:
        check_array(directory)
    _check_witness((lab.witness_directory or directory.data("witness")) / known.id / witness_file.FILE)
    for witness in directory.added_witnesses():
        _check_witness(directory.witness_data(witness) / known.id / witness_file.FILE)


def check_array(directory: LabDir) -> None:
    """Raise Unreadable if nodes have run but the array's database is missing, since the LUNs would then be blank."""
    database = directory.data("array") / ARRAY_DATABASE
    if not database.exists() and any((directory.path / "genesis").glob("*")):
        raise Unreadable(database, "the file is missing, but the lab has data", directory.remedy)


def _check_witness(path: Path) -> None:
    """Raise Unreadable if the witness file is damaged or missing. To get a new witness, the user removes its folder.

    The nodes would treat a damaged file as an offline witness, and a missing file as a new witness. A new witness would
    allow a node with an outdated cluster database to form the cluster.
    """
    remedy = f"restore the file, or remove {path.parent} and start all nodes together: the cluster writes a new one"
    try:
        file = witness_file.load(path)
        if file.version:
            json.loads(file.data)
        elif path.parent.exists():
            raise Unreadable(path, "the file is missing, but the lab has data", remedy)
    except OSError:
        return  # the cluster itself handles an unreachable share
    except witness_file.NotAWitness, ValueError:
        raise Unreadable(path, "it is not a witness file", remedy) from None


def cluster(directory: LabDir) -> ClusterDefinition | None:
    """Return the stored cluster definition, or None if there is no such file. Raises Unreadable."""
    return _load(ClusterDefinition, directory.definition, directory.remedy)


def save_cluster(directory: LabDir, definition: ClusterDefinition) -> None:
    """Store the cluster definition that the nodes read. Raises OSError."""
    _save(directory.definition, definition)


def definitions(directory: LabDir, nested: Iterable[str]) -> dict[str, ClusterDefinition]:
    """Return the stored definitions of a lab and of `nested`, by the first part of a `LabKey`. Raises Unreadable."""
    found = {}
    for name, there in ((HOSTS, directory), *((inner, directory.nested_dir(inner)) for inner in nested)):
        if (definition := cluster(there)) is None:
            raise Unreadable(there.definition, "the file is missing, but the lab has data", there.remedy)
        found[name] = definition
    return found


def remember(lab: Lab, directory: LabDir, vm_ids: Mapping[str, int] | None = None) -> None:
    """Store the format, `[windows]` and the probes. `vm_ids` is that of `ProcessSetup`."""
    _save(directory.format, FORMAT)
    host_data.save(directory.path, lab.windows)
    ids = vm_ids or {}
    declared = [
        (vm.name, ids.get(vm.name, INITIAL_ID), vm.readiness) for vm in lab.real_vms if vm.readiness is not None
    ]
    if declared:
        _save(directory.path / PROBES_FILE, StoredProbes(tuple(declared)))
    else:
        (directory.path / PROBES_FILE).unlink(missing_ok=True)


def probes(directory: LabDir, definition: ClusterDefinition) -> dict[str, ReadinessProbe]:
    """Return the readiness probes by VM. A new VM with the name of a removed one has none. Raises Unreadable."""
    real = {(role.name, role.id) for role in definition.groups if role.vm.is_real}
    if not real:
        return {}
    found = _load(StoredProbes, directory.path / PROBES_FILE, "run `hvc down` and `hvc up`, which writes it again")
    return {} if found is None else {vm: probe for vm, vm_id, probe in found.probes if (vm, vm_id) in real}


def _load[T](kind: type[T], path: Path, remedy: str) -> T | None:
    try:
        return upgrades.load(kind, path.read_bytes())
    except FileNotFoundError:
        return None
    except OSError as error:
        raise Unreadable(path, str(error.strerror), remedy) from None
    except canonical_json.Malformed as error:
        raise Unreadable(path, f"it is damaged ({error})", remedy) from None


def _save(path: Path, value: object) -> None:
    data = canonical_json.dump(value)
    if not path.exists() or path.read_bytes() != data:
        durable_files.write(path, data)
