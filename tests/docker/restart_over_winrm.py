"""Restarts a node through WinRM in several ways. test_winrm.py runs this in a container; never run it elsewhere.

The argument is a folder from which pywinrm and pypsrp can be imported.
"""

import contextlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path

SHELL_NOT_FOUND = 0x8033805B


def hvc(*arguments: str) -> str:
    return subprocess.run(["hvc", *arguments], stdout=subprocess.PIPE, text=True, timeout=240, check=True).stdout


def main() -> None:
    assert os.getuid() != 0
    assert Path("/.dockerenv").exists()
    sys.path.append(sys.argv[1])
    import winrm
    from pypsrp.client import Client
    from pypsrp.exceptions import WinRMTransportError, WSManFaultError

    hvc("up", "two-nodes", "--winrm")
    lab = Path.home() / ".local/state/hvcluster/TWO-NODES"
    password = (lab / "winrm/password").read_text()
    port = json.loads(hvc("get", "inventory", "--json"))["hyperv"]["hosts"]["HV-2"]["ansible_port"]

    def pid() -> int:
        records = json.loads((lab / "runtime.json").read_text())["processes"]
        return next(int(record["pid"]) for record in records if record["spec"]["name"] == "HV-2")

    def psrp(script: str) -> object:
        client = Client("127.0.0.1", port=port, username="Administrator", password=password, ssl=False)
        try:
            return client.execute_ps(script)
        except WSManFaultError as error:
            # If the node is back when pypsrp repeats its Receive, that node no longer has the shell.
            if error.code != SHELL_NOT_FOUND:
                raise
            return None

    def cmd(line: str) -> object:
        return winrm.Session(f"127.0.0.1:{port}", auth=("Administrator", password), transport="ntlm").run_cmd(line)

    for run, text in (
        (psrp, r"Microsoft.PowerShell.Management\Restart-Computer -Force"),
        (psrp, r"C:\Windows\System32\shutdown.exe /r /t 2 /c 'Reboot initiated by Ansible'"),
        (cmd, 'shutdown /r /t 2 /c "The shell is closed before the restart"'),
        (cmd, 'powershell -NoProfile -Command "pwsh -NoProfile -Command Restart-Computer"'),
    ):
        before, deadline = pid(), time.monotonic() + 60
        # The connection ends with the node. If the node is back when pypsrp closes its shell, the old keys are refused.
        with contextlib.suppress(OSError, WinRMTransportError):
            run(text)
        while pid() == before:
            assert time.monotonic() < deadline, f"the node did not restart: {text}"
            time.sleep(0.1)
        hvc("wait")
        print("restarted")


if __name__ == "__main__":
    main()
