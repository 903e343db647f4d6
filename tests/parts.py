"""Assigns each system test to one part. Each part has a target, and `make test-system` runs them all."""

from __future__ import annotations

from typing import Final

LAB: Final = "lab"
"""The part of every system test that PREFIXES does not name."""
PREFIXES: Final = {
    "containers": ("tests/docker/",),
    "qemu": (
        "tests/clients/test_real_vm.py",
        "tests/node/guest/test_nbd.py",
        "tests/orchestrator/disks/test_every_kind_of_vm.py",
        "tests/orchestrator/disks/test_images.py",
        "tests/orchestrator/images/",
        "tests/orchestrator/switch/test_guest_network.py",
        "tests/orchestrator/switch/test_hub.py",
        "tests/orchestrator/clients/test_postgres.py",
        "tests/orchestrator/disks/test_postgres_disks.py",
        "tests/orchestrator/switch/test_published_ports.py",
        "tests/orchestrator/changes/test_real_vm_",
        "tests/orchestrator/launch/test_real_vm_",
        "tests/orchestrator/observe/test_real_vm_",
        "tests/orchestrator/operate/test_real_vm_",
        "tests/orchestrator/switch/test_real_vm_",
        "tests/san/test_iscsi_programs.py",
    ),
    "powershell": (
        "tests/analysis/assess/test_cmdlets.py",
        "tests/analysis/importer/",
        "tests/clients/powershell/",
        "tests/frontends/cli/test_documented_commands.py",
        "tests/frontends/winrm/",
        "tests/tools/test_windows_zip.py",
    ),
    "browser": ("tests/analysis/explain/test_html_report.py", "tests/frontends/console/"),
}
NAMES: Final = (LAB, *PREFIXES)


def part_of(path: str) -> str:
    """Return the part of the system tests in a file, given its path from the repository's root."""
    return next((part for part, prefixes in PREFIXES.items() if path.startswith(prefixes)), LAB)
