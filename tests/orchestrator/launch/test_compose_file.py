"""The compose file and the stack of a lab fit what its containers derive from the lab file."""

import contextlib
import re
import shlex
from pathlib import Path

import pytest
import yaml

from frontends.cli import run
from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.errors import Exit, Failure
from model.lab import lab_file
from model.storage.catalog_format import Label, lab_signature
from node import options
from orchestrator.driver.compose_projects import ListedProject, choose
from orchestrator.launch import compose_file, container_configs, container_mounts
from runtime.process.config import ArrayConfig, NodeConfig, WitnessConfig
from tests.repo.tree import ROOT

LABS = ROOT / "examples" / "labs"
NODE = '\n[[node]]\nname = "HV-3"\n'
VM = '\n[[lun]]\nid = 3\nsize = "1 GiB"\n[[vm]]\nname = "Mail"\nlun = 3\n'


@pytest.mark.parametrize("swarm", [False, True])
@pytest.mark.parametrize("name", sorted(file.name for file in LABS.glob("*.toml")))
def test_each_process_has_a_service_and_only_a_swarm_flushes(tmp_path: Path, name: str, swarm: bool) -> None:
    lab = lab_file.load(LABS / name)
    wanted = compose_file.ComposeOptions(lab_file=LABS / name, output=tmp_path / "compose.yaml", swarm=swarm)
    text = compose_file.render(lab, wanted)
    document = yaml.safe_load(text)
    for service, process in container_configs.configs_of(lab, tmp_path / "cluster.json", swarm=swarm).items():
        if isinstance(process, NodeConfig) and process.in_vm:
            continue
        *_, module, option = document["services"][service]["command"]
        assert (module, Path(option).stem) == (process.MODULE, service)
        if isinstance(process, NodeConfig | ArrayConfig | WitnessConfig):
            assert process.power_loss_safe == swarm
    assert set(re.findall(r'(?:- |")([a-z0-9-]+):/(?!/)', text)) == set(document["volumes"])
    assert set(re.findall(r'\*secret, source: "?([^,"]+)', text)) <= set(document.get("secrets", ()))


@pytest.mark.parametrize("swarm", [False, True])
@pytest.mark.parametrize("text", ["a: b #c", "${HOME}$x", "a\nextra: 1", "a\u2028extra: 1", "\"'\\", "\x85\U0001f600"])
def test_names_become_neither_syntax_nor_variables(tmp_path: Path, text: str, swarm: bool) -> None:
    file = tmp_path / text
    file.write_text('cluster = { name = "NO" }\nnode = [{ name = "null" }, { name = "ON" }]')
    wanted = compose_file.ComposeOptions(lab_file=file, output=tmp_path / f"{text}.yaml", swarm=swarm)
    document = yaml.safe_load(compose_file.render(lab_file.load(file), wanted))
    source = document["configs"]["lab"]["file"] if swarm else document["services"]["definition"]["volumes"][0]["source"]
    assert source == "./" + text.replace("$", "$$")
    assert document["services"].keys() >= {"null", "on"}
    assert "extra" not in document


def test_guest_node_advertises_the_container_that_runs_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HVC_DISK", "http://disk")
    container_configs.save(lab_file.load(LABS / "guest-cluster.toml"), tmp_path, tmp_path / "cluster.json")
    parser = options.build_parser()
    for service in ("hv-1", "hv-2"):
        host = options.validate(parser.parse_args([f"--config={tmp_path}/processes/{service}.json"]))
        guest = options.validate(parser.parse_args(host.programs["APP-1"].arguments))
        assert not host.programs["APP-1"].adoptable
        assert (guest.definition.name, guest.config.advertise) == ("APP", service)
        assert [tuple(peer) for peer in guest.config.peers.values()] == [("switch", 8082)]


def test_published_ports_avoid_the_console() -> None:
    (switch,) = compose_file.switches_of(lab_file.load(LABS / "contoso.toml"), 100)
    assert {port.published for port in switch.ports} == set(range(8181, 8212)) - {8188}


@pytest.fixture
def lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The lab file of a generated project in the working folder."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    assert run(["new", "compose", "two-nodes", "--port-offset=300"]) == Exit.OK
    return tmp_path / "two-nodes.toml"


def define(lab: Path) -> int:
    """Do what the project's `definition` service does."""
    variables = yaml.safe_load(Path("compose.yaml").read_text())["services"]["definition"]["environment"]
    given = ["--parts", variables["HVC_PARTS"], "--regenerate", variables["HVC_REGENERATE"]]
    return run(["compose", "definition", str(lab), "cluster.json", *given])


def test_new_node_is_refused_with_a_command_that_repairs_the_file(
    lab: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    lab.write_text(lab.read_text() + NODE)
    assert define(lab) == Exit.REFUSED
    error = capsys.readouterr().err
    assert "HV-3" in error
    assert run(shlex.split(re.findall("`hvc ([^`]+)`", error)[-1])) == Exit.OK
    assert define(lab) == Exit.OK
    assert "8388" in Path("compose.yaml").read_text()


def test_file_of_another_version_is_refused(lab: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = Path("compose.yaml")
    file.write_text(file.read_text().replace(f"{compose_file.FORMAT_PART},", ""))
    assert define(lab) == Exit.REFUSED
    assert "another version of hvcluster wrote the compose file" in capsys.readouterr().err


def test_each_adapter_is_a_docker_network_with_the_brokers_of_its_networks(lab: Path) -> None:
    converged = ROOT / "examples" / "labs" / "converged-networks.toml"
    lab.write_text(converged.read_text())
    assert define(lab) == Exit.REFUSED
    assert run(["new", "compose", str(lab), "--force", "--port-offset=300"]) == Exit.OK
    services = yaml.safe_load(Path("compose.yaml").read_text())["services"]
    brokers = {name: list(service["networks"]) for name, service in services.items() if name.startswith("bus-")}
    assert brokers == {f"bus-{bus}": ["heartbeat-a"] for bus in "abc"} | {"bus-d": ["heartbeat-d"]}
    assert list(services["hv-1"]["networks"]) == ["heartbeat-a", "heartbeat-d", "storage", "clients"]


def test_witness_server_runs_if_the_lab_needs_it_or_an_earlier_file_had_it(lab: Path) -> None:
    file = Path("compose.yaml")

    def servers_for(example: Path) -> str:
        lab.write_text(example.read_text())
        assert run(["new", "compose", str(lab), "--force", "--port-offset=300"]) == Exit.OK
        return str(yaml.safe_load(file.read_text())["services"]["witness"]["deploy"]["replicas"])

    with_disk = ROOT / "compose" / "lab.toml"
    file.unlink()
    assert servers_for(with_disk) == servers_for(with_disk) == "${HVC_WITNESS:-0}"
    file.write_text(re.sub(r".*[&*]witness.*\n", "", file.read_text()))  # as earlier versions wrote it
    assert servers_for(with_disk) == "${HVC_WITNESS:-1}"
    file.unlink()
    assert servers_for(LABS / "two-sites.toml") == "${HVC_WITNESS:-1}"


def test_new_vm_needs_no_new_compose_file(lab: Path) -> None:
    lab.write_text(lab.read_text() + VM)
    assert define(lab) == Exit.OK
    assert "Mail" in Path("processes/switch.json").read_text()


def test_refused_edit_lets_the_services_start_and_fails_ready(lab: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert define(lab) == define(lab) == Exit.OK
    lab.write_text(lab.read_text().replace("[cluster]\n", '[cluster]\nprofile = "ws2016"\n') + VM)
    assert define(lab) == Exit.OK
    assert "Mail" not in Path("processes/switch.json").read_text()
    capsys.readouterr()
    assert run(["compose", "ready", "--definition=cluster.json"]) == Exit.REFUSED
    assert re.search(r"two-nodes.toml:\d+: cannot change profile", capsys.readouterr().err)


def test_image_is_mounted_where_the_container_looks_for_it(lab: Path) -> None:
    lab.write_text(lab.read_text() + 'image = "a b#.raw"\n')
    image = Path("a b#.raw")
    image.touch(mode=0o600)
    command = ["new", "compose", str(lab), "--trust", "--force", "--port-offset=0"]
    assert run(command) == Exit.REFUSED
    image.chmod(0o644)
    assert run(command) == Exit.OK
    mount = yaml.safe_load(Path("compose.yaml").read_text())["services"]["definition"]["volumes"][-1]
    assert Path(mount["source"]) == image
    assert Path(mount["target"]) == lab_file.load(lab, container_mounts.relocate).vms[0].image


def test_project_is_chosen_by_cluster_or_folder_and_never_guessed() -> None:
    projects = [
        ListedProject(name="one", clusters=("ONE",), compose_file=Path("/a/compose.yaml"), running=9),
        ListedProject(name="hosts", clusters=("HOSTS", "APP"), compose_file=Path("/b/compose.yaml"), running=9),
    ]
    assert choose(projects, None, Path("/a")) == "one"
    assert choose(projects, "app", Path("/a")) == "hosts"
    for name in (None, "ONE/APP"):
        with pytest.raises(Failure):
            choose(projects, name, Path("/c"))


def test_definition_service_sees_whether_a_cluster_has_used_the_array(tmp_path: Path) -> None:
    services = yaml.safe_load((ROOT / "compose.yaml").read_text("utf-8"))["services"]
    assert "array-data:/array:ro" in services["definition"]["volumes"]
    (tmp_path / "lun-1.blocks").write_bytes(bytes(BLOCK_BYTES))
    assert not container_configs.array_has_catalogs(tmp_path)
    (tmp_path / "lun-2.blocks").write_bytes(Label(lab_signature("lab"), LunId(2), shared=True).encode())
    assert container_configs.array_has_catalogs(tmp_path)


def test_swarm_puts_its_brokers_in_different_sites(tmp_path: Path) -> None:
    """The site that is left must still have a cluster network."""
    file = LABS / "two-sites.toml"
    lab = lab_file.load(file)
    options = compose_file.ComposeOptions(lab_file=file, output=tmp_path / "stack.yaml", swarm=True)
    services = yaml.safe_load(compose_file.render(lab, options))["services"]
    sites = {node.site for node in lab.nodes if services[node.name.lower()]["deploy"] == services["bus-b"]["deploy"]}
    assert services["bus-a"]["deploy"] == services[lab.nodes[0].name.lower()]["deploy"]
    assert sites == {"West"}


def test_labs_that_start_together_get_different_ports() -> None:
    lab = lab_file.load(LABS / "two-nodes.toml")
    with contextlib.ExitStack() as reservations:
        offsets = {compose_file.free_offset(lab, reservations) for _ in range(3)}
    assert len(offsets) == 3
