"""What the services of generated compose files can reach."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from frontends.cli.lab.lab_files import read_lab
from orchestrator.launch.compose_file import ComposeOptions, render
from tests.repo.tree import ROOT

LAB_FILE = ROOT / "compose" / "lab.toml"
WITH_ALL_CREDENTIALS = {"permissions", "definition", "ready", "renewal", "orchestrator", "console", "winrm"}


def services_of(**options: Any) -> dict[str, Any]:
    text = render(read_lab(LAB_FILE), ComposeOptions(lab_file=LAB_FILE, output=Path("compose.yaml"), **options))
    return dict(yaml.safe_load(text)["services"])


def mounts(services: dict[str, Any], name: str, word: str) -> set[str]:
    """Return a service's own and inherited mounts that contain `word`."""
    found = {str(volume) for volume in services[name].get("volumes", ()) if word in str(volume)}
    for other in services[name].get("volumes_from", ()):
        found |= mounts(services, other, word)
    return found


def test_service_mounts_only_its_own_credentials() -> None:
    services = services_of(monitoring=True)
    for name in services.keys() - WITH_ALL_CREDENTIALS:
        assert mounts(services, name, "credentials") <= {f"{name}-credentials:/credentials:ro"}


def test_only_the_proxy_has_the_socket_and_root_has_no_network() -> None:
    services = services_of(monitoring=True)
    assert [name for name in services if mounts(services, name, "docker.sock")] == ["engine-proxy"]
    as_root = {name: service.get("network_mode") for name, service in services.items() if service.get("user") == "0"}
    assert as_root == {"permissions": "none", "engine-proxy": "none"}


def test_ports_are_published_on_loopback_without_the_list_of_vms_and_winrm_is_off() -> None:
    services = services_of(monitoring=True)
    assert services["winrm"]["profiles"]
    for service in services.values():
        for port in service.get("ports", ()):
            assert port.startswith("127.0.0.1:")
            first, _, last = port.rpartition(":")[2].partition("-")
            assert not int(first) <= 18080 <= int(last or first)


@pytest.mark.parametrize("kind", ["swarm", "temporary"])
def test_stack_and_temporary_project_have_no_console_and_no_socket(kind: str) -> None:
    services = services_of(**{kind: True})
    assert "console" not in services
    assert "docker.sock" not in str(services)


def test_every_service_of_a_stack_has_one_certificate() -> None:
    for service in services_of(swarm=True).values():
        assert [secret["target"] for secret in service["secrets"]].count("/credentials/certificate.pem") == 1
