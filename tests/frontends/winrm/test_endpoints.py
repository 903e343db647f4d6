"""The WinRM endpoints of a real lab, used by pywinrm, pypsrp and Ansible."""

import base64
import contextlib
import hashlib
import http.client
import json
import stat
import struct
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import spnego
from pypsrp.complex_objects import ObjectMeta
from pypsrp.exceptions import AuthenticationError, WSManFaultError
from pypsrp.powershell import PowerShell, RunspacePool
from pypsrp.shell import Process, SignalCode, WinRS
from pypsrp.wsman import SelectorSet
from winrm.exceptions import InvalidCredentialsError

from frontends.cli.terminal.examples import EXAMPLES
from frontends.winrm.endpoint import MAX_REQUEST_BYTES
from frontends.winrm.shells import MAX_SHELLS
from orchestrator.driver.state import marked
from tests.frontends.winrm.lab import (
    WinrmLab,
    ansible,
    listens,
    process_state,
    ruby,
    running,
    wait_until,
)
from tests.support.hvc import Hvc

pytestmark = [pytest.mark.system, pytest.mark.needs("pwsh")]

START_CHILD = "$PID; (Start-Process /bin/sleep 600 -PassThru).Id"


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WinrmLab]:
    """One lab for all tests, each of which leaves it healthy."""
    with running(Hvc(tmp_path_factory.mktemp("winrm"))) as started:
        yield started


def invoke(pool: RunspacePool, script: str) -> list[object]:
    pipeline = PowerShell(pool).add_script(script)
    output = list(pipeline.invoke())
    assert not pipeline.had_errors, [str(error) for error in pipeline.streams.error]
    return output


def test_pywinrm_receives_output_errors_and_exit_code(lab: WinrmLab) -> None:
    """pywinrm turns serialized errors into text only if they have Windows line endings."""
    script = '(Get-ClusterNode $env:COMPUTERNAME) | ForEach-Object { "$_ $($_.State)" }; Write-Error boom; exit 3'
    done = lab.pywinrm("HV-2").run_ps(script)
    assert (done.std_out, done.std_err, done.status_code) == (b"HV-2 Up\n", b"Write-Error: boom", 3)


def test_what_is_not_emulated_reaches_the_client_although_the_script_hides_it(lab: WinrmLab) -> None:
    """A PSRP client gets warnings, from each pipeline, and a placeholder for a property that it did not ask for."""
    script = "$null = Get-Cluster | Select-Object RolloutAudience; try { Enable-ClusterS2D } catch { }"
    done = lab.pywinrm("HV-2").run_ps(script)
    assert b"Cluster.RolloutAudience" in done.std_err
    assert b"Enable-ClusterS2D" in done.std_err
    with RunspacePool(lab.pypsrp()) as pool:
        for line in (script, f"Invoke-Command HV-2 {{ {script} }}"):
            pipeline = PowerShell(pool).add_script(f"{line}; Get-Cluster")
            [cluster] = pipeline.invoke()
            warnings = [str(warning) for warning in pipeline.streams.warning]
            assert len(warnings) == 2, warnings
            assert all(name in " ".join(warnings) for name in ("Cluster.RolloutAudience", "Enable-ClusterS2D"))
            assert "is not emulated" in cluster.adapted_properties["DumpPolicy"]
            assert "QuarantineDuration" not in cluster.adapted_properties, "Windows Server 2012 R2 lacks it too"


def test_other_command_lines_run_with_standard_input(lab: WinrmLab) -> None:
    """The input takes several requests, and the output several replies."""
    data = bytes(range(256)) * 300
    with WinRS(lab.pypsrp()) as shell:
        process = Process(shell, "/bin/cat", ["-", "/missing"])
        process.begin_invoke()
        for last in (False, False, False, True):
            process.send(data, end=last)
        process.end_invoke()
    assert process.stdout == data * 4
    assert (process.rc, b"/missing" in process.stderr) == (1, True)


def test_shell_has_a_directory_and_variables_and_can_skip_cmd(lab: WinrmLab) -> None:
    """Without cmd.exe, & and % mean nothing. An exit code has 32 bits and no sign."""
    with WinRS(lab.pypsrp(), working_directory="c:\\windows", environment={"Colour": "red"}) as shell:
        interpreted = Process(shell, "echo %COLOUR% %CD%& powershell exit -1")
        direct = Process(shell, "/bin/echo", ["%COLOUR%", "&", "b"], no_shell=True)
        interpreted.invoke()
        direct.invoke()
    assert (interpreted.stdout, interpreted.rc) == (b"red C:\\Windows\r\n", 0xFFFFFFFF)
    assert (direct.stdout, direct.rc) == (b"%COLOUR% & b\n", 0)


@pytest.mark.needs("winrm-fs")
def test_ruby_seals_its_messages_over_http(lab: WinrmLab) -> None:
    """The gem puts each command line in quotation marks. test_clients.py has its other uses."""
    steps = (("cmd", "powershell -Command Write-Output ran; exit 7"), ("cmd", "echo a & dir"))
    ran, refused = ruby(lab, *steps, transport="negotiate")
    assert ran == [7, "ran", ""]
    assert (refused[:2], "'dir' is not emulated" in refused[2]) == ([1, ""], True)


def test_challenge_names_the_node(lab: WinrmLab) -> None:
    """Go's NTLM client takes the user's domain from the challenge's TargetName (MS-NLMP 2.2.1.2)."""
    token = spnego.client("Administrator", "-", protocol="ntlm", options=spnego.NegotiateOptions.use_ntlm).step()
    assert token is not None
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", lab.ports["HV-2"], timeout=60)) as connection:
        connection.request("POST", "/wsman", b"", {"Authorization": f"Negotiate {base64.b64encode(token).decode()}"})
        challenge = base64.b64decode(connection.getresponse().headers["WWW-Authenticate"].split()[1])
    length, _, offset = struct.unpack_from("<HHI", challenge, 12)
    assert challenge[offset : offset + length].decode("utf-16-le") == "HV-2"


def test_pypsrp_exchanges_objects_large_messages_and_secure_strings(lab: WinrmLab) -> None:
    """One pool runs more pipelines than a shell can have at a time, and survives one that is stopped."""
    with RunspacePool(lab.pypsrp(user="hv-1\\administrator")) as pool:
        assert invoke(pool, "$env:COMPUTERNAME; (Get-ClusterNode).Count; Test-Path C:\\Windows") == ["HV-1", 2, True]
        assert [invoke(pool, f"{number} + 1") for number in range(20)] == [[number + 1] for number in range(20)]
        text = hashlib.shake_128().hexdigest(300_000)
        doubler = PowerShell(pool).add_script("$input | ForEach-Object { $_ * 2 }")
        assert doubler.invoke([text, 21]) == [text * 2, 42]
        failing = PowerShell(pool).add_script("Get-Item /missing")
        failing.invoke()
        assert str(failing.streams.error[0].fq_error).startswith("PathNotFound")
        endless = PowerShell(pool).add_script("while ($true) { Start-Sleep 1; 'running' }")
        endless.begin_invoke()
        while not endless.output:
            endless.poll_invoke()
        endless.stop()
        pool.exchange_keys()
        secret = pool.serialize("open sesame", ObjectMeta("SS"))
        reader = PowerShell(pool).add_script("ConvertFrom-SecureString $args[0] -AsPlainText").add_argument(secret)
        assert reader.invoke() == ["open sesame"]


@pytest.mark.parametrize(
    ("user", "password"), [("Administrator", "wrong"), ("Guest", ""), ("OTHER\\Administrator", "")]
)
def test_wrong_password_and_unknown_user_are_refused(lab: WinrmLab, user: str, password: str) -> None:
    """An empty `password` stands for the right one."""
    with pytest.raises(InvalidCredentialsError):
        lab.pywinrm(user=user, password=password).protocol.open_shell()
    with pytest.raises(AuthenticationError):
        WinRS(lab.pypsrp(user=user, password=password)).open()


@pytest.mark.parametrize("options", [{"transport": "plaintext"}, {"message_encryption": "never"}])
def test_http_refuses_basic_and_unsealed_messages(lab: WinrmLab, options: dict[str, str]) -> None:
    """These are also the defaults of Windows."""
    with pytest.raises(InvalidCredentialsError):
        lab.pywinrm(**options).protocol.open_shell()


@pytest.mark.parametrize(
    ("headers", "size", "status"),
    [
        ({}, 10, 401),
        ({"Authorization": "Negotiate aGVsbG8="}, 10, 401),
        ({"Origin": "https://example.com"}, 10, 403),
        ({}, MAX_REQUEST_BYTES + 1, 413),
    ],
)
def test_anonymous_requests_are_refused(lab: WinrmLab, headers: dict[str, str], size: int, status: int) -> None:
    """Another connection is authenticated at the same time, which grants nothing to this one."""
    with WinRS(lab.pypsrp()):
        connection = http.client.HTTPConnection("127.0.0.1", lab.ports["HV-1"], timeout=60)
        connection.request("POST", "/wsman", b" " * size, headers)
        assert connection.getresponse().status == status
        connection.close()


def test_password_is_only_in_private_files_and_ports_are_on_loopback(lab: WinrmLab) -> None:
    """A listener on all interfaces would also accept connections to 127.0.0.2."""
    secret, folder = lab.password.encode(), lab.directory.path
    public = [lab.run("get", "inventory", *options).encode() for options in ((), ("--json",))]
    public += [log.read_bytes() for log in folder.glob("logs/*")]
    with RunspacePool(lab.pypsrp()):
        public += [
            Path(f"/proc/{pid}/{part}").read_bytes() for pid in marked(folder) for part in ("cmdline", "environ")
        ]
    assert not [text for text in public if secret in text]
    holders = [file for file in (folder / "winrm").iterdir() if file.is_file() and secret in file.read_bytes()]
    assert {stat.S_IMODE(file.stat().st_mode) for file in holders} == {0o600}
    assert not listens(lab.ports["HV-1"], "127.0.0.2")


def test_shells_are_limited_and_idle_ones_are_closed(lab: WinrmLab) -> None:
    """The idle shell frees its place without any request from its client."""
    client = lab.pypsrp("HV-2")
    shells = [WinRS(client) for _ in range(MAX_SHELLS)]
    for shell in shells:
        shell.open()
    with pytest.raises(WSManFaultError, match="allows 16 open shells"):
        WinRS(client).open()
    for shell in shells:
        shell.close()
    idle = WinRS(client, idle_time_out=1)
    idle.open()
    wait_until(lambda: "idle for too long" in lab.directory.log("winrm").read_text(), "the idle shell is closed")
    with pytest.raises(WSManFaultError, match="was not found"):
        idle.command("hostname", [])


def test_configuration_gives_the_envelope_size(lab: WinrmLab) -> None:
    """Ruby's winrm gem opens no PowerShell shell without it."""
    assert lab.pypsrp().get_server_config().findtext(".//{*}MaxEnvelopeSizekb") == "500"


def test_unsupported_requests_get_faults(lab: WinrmLab) -> None:
    """A client cannot replace the variables that make PowerShell a session on the node."""
    client = lab.pypsrp()
    with pytest.raises(WSManFaultError, match="'Get' is not emulated"):
        client.get("http://schemas.microsoft.com/wbem/wsman/1/config/listener", selector_set=SelectorSet())
    with pytest.raises(WSManFaultError, match="is not emulated"):
        RunspacePool(client, configuration_name="Microsoft.Exchange").open()
    with pytest.raises(WSManFaultError, match="cannot set the environment variable PATH"):
        WinRS(client, environment={"PATH": "/"}).open()


def test_terminating_a_command_kills_its_descendants(lab: WinrmLab) -> None:
    """Before that, a Receive without output times out and leaves the command running."""
    with WinRS(lab.pypsrp()) as shell:
        process = Process(shell, "powershell.exe", ["-Command", f'"{START_CHILD}; Start-Sleep 600"'])
        process.begin_invoke()
        while process.stdout.count(b"\n") < 2:
            process.poll_invoke()
        process.poll_invoke(timeout=1)
        pids = [int(pid) for pid in process.stdout.split()]
        assert all(map(process_state, pids))
        process.signal(SignalCode.TERMINATE)
        wait_until(lambda: not any(map(process_state, pids)), "the processes have exited")


def test_endpoint_freezes_dies_and_returns_with_its_node(lab: WinrmLab) -> None:
    """A shell survives a freeze. A kill ends it and its running command. Neither affects the other node."""
    pool = RunspacePool(lab.pypsrp("HV-2", read_timeout=120))
    pool.open()
    pids = [int(str(pid)) for pid in invoke(pool, f"$kept = 7; {START_CHILD}")]
    with ThreadPoolExecutor() as threads:
        lab.run("freeze", "HV-2")
        try:
            waiting = threads.submit(invoke, pool, "$kept")
            wait_until(lambda: {process_state(pid) for pid in pids} == {"T"}, "the shell is frozen")
            with pytest.raises(OSError, match="Read timed out"):
                WinRS(lab.pypsrp("HV-2", read_timeout=1)).open()
            with WinRS(lab.pypsrp("HV-1")):
                assert not waiting.done()
        finally:
            lab.run("thaw", "HV-2")
        assert waiting.result() == [7]
    endless = PowerShell(pool).add_script("'started'; Start-Sleep 600")
    endless.begin_invoke()
    while not endless.output:
        endless.poll_invoke()
    lab.run("kill", "HV-2")
    try:
        with pytest.raises(OSError, match="Connection"):
            endless.end_invoke()
        with pytest.raises(OSError, match="Connection"):
            invoke(pool, "$kept")
        wait_until(lambda: not any(map(process_state, pids)), "the shell has exited")
        assert not listens(lab.ports["HV-2"])
        assert listens(lab.ports["HV-1"])
    finally:
        lab.run("start", "HV-2")
    wait_until(lambda: listens(lab.ports["HV-2"]), "the endpoint is back")
    pool.shell.wsman = lab.pypsrp("HV-2")
    with pytest.raises(WSManFaultError, match="was not found"):
        invoke(pool, "$kept")
    lab.run("wait")


@pytest.mark.parametrize("connection", ["psrp", "winrm"])
def test_example_play_drains_restarts_and_resumes_each_node(lab: WinrmLab, connection: str) -> None:
    """The play restarts the nodes with `hvc`. Ansible does not print the password, even when it is verbose."""

    def pids() -> set[int]:
        runtime = lab.directory.load()
        assert runtime is not None
        return {record.pid for record in runtime.processes if record.spec.node}

    before, inventory = pids(), lab.run("get", "inventory", "--connection", connection)
    done = ansible(lab.hvc, "ansible-playbook", inventory, "-vvv", str(EXAMPLES / "ansible" / "rolling-restart.yaml"))
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr
    assert f"ESTABLISH {connection.upper()} CONNECTION" in done.stdout
    assert done.stdout.count("changed=3") == 2
    assert lab.password not in done.stdout + done.stderr
    assert not before & pids()
    assert [node["effective_state"] for node in json.loads(lab.run("get", "node", "--json"))] == ["UP", "UP"]


@pytest.mark.parametrize("fault", ["fails", "hangs"])
def test_example_play_stops_safely_if_a_migration_from_the_second_node_fails_or_hangs(
    tmp_path: Path, fault: str
) -> None:
    """The VM is on HV-2, so that the first node needs no migration."""
    with running(Hvc(tmp_path)) as lab:

        def rows(noun: str) -> list[dict[str, Any]]:
            found: list[dict[str, Any]] = json.loads(lab.run("get", noun, "--json"))
            return found

        lab.run("move", "Web", "--to", "HV-2")
        if fault == "hangs":
            lab.run("break", "migration", "HV-2")
        else:
            for network in rows("network"):
                lab.run("set", "network", network["name"], "--live-migration", "false")
        nodes, [before] = rows("node"), rows("vm")
        play = str(EXAMPLES / "ansible" / "rolling-restart.yaml")
        done = ansible(lab.hvc, "ansible-playbook", lab.run("get", "inventory"), "-e", "move_timeout=5", play)
        reason = "Timed out waiting for the drain" if fault == "hangs" else "The drain of HV-2 failed"
        assert (done.returncode, f"Stopped at HV-2: {reason}" in done.stdout) == (2, True), done.stdout + done.stderr
        after = rows("node")
        assert [node["effective_state"] for node in after] == ["UP", "UP"]
        assert [new["incarnation"] > old["incarnation"] for new, old in zip(after, nodes, strict=True)] == [True, False]
        [web] = rows("vm")
        assert (web["owner"], web["moving_to"], web["fencing_token"]) == ("HV-2", None, before["fencing_token"])
        lab.run("wait", "Web")


def test_example_module_drains_no_node_while_another_has_a_disconnected_adapter(tmp_path: Path) -> None:
    with running(Hvc(tmp_path)) as lab:
        lab.run("cut", "HV-2", "network")
        module = ("-M", str(EXAMPLES / "ansible" / "library"), "-m", "cluster_node", "-a", "state=drained timeout=3")
        done = ansible(lab.hvc, "ansible", lab.run("get", "inventory"), "HV-1", *module)
        assert (done.returncode, "the network adapters" in done.stdout) == (2, True), done.stdout + done.stderr
        [web] = json.loads(lab.run("get", "vm", "--json"))
        assert (web["owner"], web["moving_to"]) == ("HV-1", None)


def test_example_module_moves_back_a_role_that_the_failback_has_left_out(tmp_path: Path) -> None:
    with running(Hvc(tmp_path)) as lab:
        lab.run("move", "Web", "--to", "HV-2")
        module = ("-M", str(EXAMPLES / "ansible" / "library"), "-m", "cluster_node", "-a", "state=settled roles=Web")
        done = ansible(lab.hvc, "ansible", lab.run("get", "inventory"), "HV-1", *module)
        assert done.returncode == 0, done.stdout + done.stderr
        [web] = json.loads(lab.run("get", "vm", "--json"))
        assert (web["owner"], web["moving_to"]) == ("HV-1", None)


def test_https_lab_keeps_its_password_and_ports_and_leaves_no_process(tmp_path: Path) -> None:
    """The lab runs with HTTP first. The clients verify the certificate."""
    hvc = Hvc(tmp_path)
    with running(hvc) as first:
        pool = RunspacePool(first.pypsrp())
        pool.open()
        pids = [int(str(pid)) for pid in invoke(pool, START_CHILD)]
    assert not any(map(process_state, pids))
    with running(hvc, "--winrm-https") as lab:
        assert (lab.password, lab.ports) == (first.password, first.ports)
        ca = lab.variables["ansible_winrm_ca_trust_path"]
        lab.pywinrm(transport="basic", ca_trust_path=ca).protocol.open_shell()
        with pytest.raises(InvalidCredentialsError):
            lab.pywinrm(password="wrong", transport="basic", ca_trust_path=ca).protocol.open_shell()
        with pytest.raises(OSError, match="CERTIFICATE_VERIFY_FAILED"):
            WinRS(lab.pypsrp(ssl=True)).open()
        for connection in ("psrp", "winrm"):
            inventory = lab.run("get", "inventory", "--connection", connection)
            done = ansible(hvc, "ansible", inventory, "HV-2", "-m", "raw", "-a", '"I am $env:COMPUTERNAME".ToLower()')
            assert "i am hv-2" in done.stdout, done.stdout + done.stderr
