"""Passes a real VM's configuration to its guest. Each host generates the files from the cluster database."""

import json
import shlex
from collections.abc import Sequence
from io import BytesIO
from pathlib import Path

from model.vms.guest_network import host_name
from model.vms.real_machine import RealMachine


def environment_arguments(environment: Sequence[str], folder: Path) -> list[str]:
    """Return QEMU's arguments for the variables that an image from `hvc vhd build` reads. Raises OSError."""
    if not environment:
        return []
    file = folder / "environment"  # other users could read a command line
    file.write_text(shlex.join(environment), encoding="utf-8")
    return ["-fw_cfg", f"name=opt/hvcluster/environment,file={file}"]


def cloud_init_arguments(vm: str, machine: RealMachine, folder: Path) -> list[str]:
    """Return QEMU's arguments for a CD with the seed of cloud-init's NoCloud source. Raises OSError."""
    if not machine.setup.user_data:
        return []
    from pycdlib.pycdlib import PyCdlib  # few nodes need it, and it would slow down the start of all

    meta_data = json.dumps({"instance-id": machine.instance_id, "local-hostname": host_name(vm)})
    seed = PyCdlib()
    seed.new(vol_ident="cidata", joliet=3)
    for name, text in {"meta-data": meta_data, "user-data": machine.setup.user_data}.items():
        data = text.encode()
        seed.add_fp(BytesIO(data), len(data), f"/{name.replace('-', '').upper()}.;1", joliet_path=f"/{name}")
    file = folder / "seed.iso"
    seed.write(str(file))
    seed.close()
    return ["-drive", f"if=none,id=seed,format=raw,readonly=on,file={file}", "-device", "ide-cd,drive=seed,bus=ide.1"]
