"""`hvc chaos` on roles that run the user's own programs and scripts."""

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from model.errors import Exit
from runs.chaos.attacker import NOT_FROZEN
from runs.verdict.availability import DOWNTIME, FAILS_OVER
from runs.verdict.conduct import TESTED, VERIFY
from runs.verdict.programs import PROGRAMS_LAST, PROGRAMS_WORK
from runtime.process import ports
from tests.frontends.cli.preloaded import PROGRAM
from tests.support.hvc import Hvc

pytestmark = [pytest.mark.system, pytest.mark.independent]

# HV-1 is the host that is hardest to replace, so the opening fault does not reach the role.
LAB = """
cluster = {{ name = "PROGRAMS", timing = "lab" }}
properties = {{ same_subnet_threshold = 20 }}
san = {{ paths = 2 }}
node = [{{ name = "HV-1" }}, {{ name = "HV-2" }}, {{ name = "HV-3" }}]
lun = [{{ id = 1, size = "16 MiB" }}, {{ id = 2, size = "1 GiB" }}, {{ id = 3, size = "64 MiB" }}]
witness = {{ lun = 1 }}
volume = [{{ name = "V1", lun = 2 }}]
vm = [{{ name = "A", volume = "V1", owner = "HV-1", network = "P" }}, {{ name = "B", volume = "V1", owner = "HV-1" }}]

[[group]]
name = "Shop"
lun = 3
owner = "HV-3"

[[group.resource]]
name = "Program"
{resource}
"""
APPLICATION = """
type = "Generic Application"
restart_threshold = 1000
properties = {{ command_line = "sh app.sh", current_directory = "{folder}" }}
"""
SCRIPT = """
type = "Generic Script"
pending_timeout_ms = 600000
deadlock_timeout_ms = 250000
properties = {{ script_file = "{folder}/role.py" }}
"""
NAMED_DATABASE = """
type = "Database"
depends = "[Name]"

[[group.resource]]
name = "Name"
type = "Network Name"
"""
BESIDE_A_DATABASE = """
[[group.resource]]
name = "Orders"
type = "Database"
"""
HANGING_SCRIPT = """
import pathlib, time
lock = pathlib.Path(__file__).with_name("lock")
def online(properties):
    global was_locked
    was_locked = lock.exists()
    lock.touch()
def offline(properties):
    lock.unlink()
def is_alive(properties):
    time.sleep(600 if was_locked else 0)
"""
LOCKING_PROGRAM = """
if [ -e lock ]; then sleep 3; {on_stale_lock}; exit 1; fi
touch lock
trap 'rm lock; exit 0' TERM
while :; do sleep 0.2; done
"""
# Its work is to answer each request in a file. With a stale lock it keeps running, and answers none.
WAITING_PROGRAM = """
while [ -e lock ]; do sleep 0.2; {on_stale_lock}; done
touch lock
trap 'rm lock; exit 0' TERM
while :; do [ ! -e request ] || mv request reply; sleep 0.2; done
"""
VERIFY_REPLY = "--verify=rm -f reply; touch request; timeout 20 sh -c 'until [ -e reply ]; do sleep 0.2; done'"
UNLOCK_AT_EIGHTH_START = 'echo >>starts; [ "$(wc -l <starts)" -lt 8 ] || rm lock'
# The parent of the program's resource monitor is its node.
ONE_HOST_PROGRAM = """
node=$(cut -d ' ' -f 4 /proc/$PPID/stat)
grep -qa HV-3 /proc/$node/cmdline || { sleep 5; exit 1; }
while :; do sleep 0.2; done
"""
# It runs on each host, but answers only on one.
HOME_PROGRAM = """
node=$(cut -d ' ' -f 4 /proc/$PPID/stat)
while :; do [ ! -e request ] || ! grep -qa {home} /proc/$node/cmdline || mv request reply; sleep 0.2; done
"""
FAILING_BACK = LAB.replace('owner = "HV-3"', 'owner = "HV-3"\npreferred_owners = ["HV-3"]\nauto_failback = true')
# Like a port, the lock stays with a frozen process, and ends with a killed one.
EXCLUSIVE_PROGRAM = "exec 9>lock; flock --nonblock 9 && exec sleep 3600"
# It closes each connection first, which leaves its port in TIME-WAIT.
SERVER_WITHOUT_REUSE = """
import socket
listener = socket.socket()
listener.bind(("127.0.0.1", {port}))
listener.listen()
while True:
    with listener.accept()[0] as connection:
        connection.sendall(b"ok")
"""
VERIFY_LOCKED = "--verify=! flock --nonblock lock true"
AFTER_ITS_CRASH = "(after kill HV-3)"
SHORT_RUN = ("--minutes=0.001", "--seed=2")
WATCHED_CRASH = ("--watch", f"--workload={PROGRAM} kill HV-3; sleep 8; {PROGRAM} start HV-3")


def attack(folder: Path, resource: str, *options: str, lab: str = LAB) -> tuple[int, dict[str, Any]]:
    """Run `hvc chaos` on a new lab, and return its exit status, and its verdict or error."""
    hvc = Hvc(folder)
    (folder / "lab.toml").write_text(lab.format(resource=resource.format(folder=folder)))
    command = [PROGRAM, "chaos", "--json", *options]
    try:
        started = hvc("up", "--trust")
        assert started.returncode == Exit.OK, started.stderr
        done = subprocess.run(command, cwd=folder, env=hvc.environment, capture_output=True, text=True, timeout=600)
    finally:
        hvc("down", "--purge")
    print(done.stderr, done.stdout)
    return done.returncode, json.loads(done.stdout or done.stderr.splitlines()[-1])


def checks_with(outcome: str, verdict: dict[str, Any]) -> dict[str, str]:
    return {check["name"]: check["text"] for check in verdict["checks"] if check["outcome"] == outcome}


def failed_checks(folder: Path, resource: str, *options: str) -> dict[str, str]:
    """Run `hvc chaos` on a new lab, and return the text of each failed check by its name."""
    status, verdict = attack(folder, resource, *options)
    failed = checks_with("failed", verdict)
    assert status == (Exit.FAILED if failed else Exit.OK)
    return failed


@pytest.mark.parametrize("options", [SHORT_RUN, WATCHED_CRASH])
def test_program_that_keeps_exiting_after_a_crash_fails_the_run(tmp_path: Path, options: tuple[str, ...]) -> None:
    (tmp_path / "app.sh").write_text(LOCKING_PROGRAM.format(on_stale_lock="true"))
    failed = failed_checks(tmp_path, APPLICATION, "--max-recovery=20", *options)
    assert "Shop" in failed[PROGRAMS_LAST]


def test_script_whose_health_check_hangs_after_a_crash_fails_the_run(tmp_path: Path) -> None:
    (tmp_path / "role.py").write_text(HANGING_SCRIPT)
    assert AFTER_ITS_CRASH in failed_checks(tmp_path, SCRIPT, "--max-recovery=20", *SHORT_RUN)[PROGRAMS_LAST]


def test_program_that_works_on_its_first_host_only_fails_the_run(tmp_path: Path) -> None:
    (tmp_path / "app.sh").write_text(ONE_HOST_PROGRAM)
    resource = APPLICATION.replace("restart_threshold = 1000", "")
    assert AFTER_ITS_CRASH in failed_checks(tmp_path, resource, "--max-recovery=20", *SHORT_RUN)[PROGRAMS_LAST]


def test_program_that_works_in_its_first_rack_only_fails_the_run(tmp_path: Path) -> None:
    (tmp_path / "app.sh").write_text(ONE_HOST_PROGRAM.replace("HV-3", "'HV-[34]'"))
    nodes = [f'{{{{ name = "HV-{number}", rack = "{rack}" }}}}' for number, rack in enumerate("LLRR", 1)]
    lab = re.sub("(?m)^node = .*", f"node = [{', '.join(nodes)}]", LAB)
    lab = lab.replace('timing = "lab"', 'timing = "lab", profile = "ws2022"')
    lab = lab.replace("same_subnet_threshold = 20", "same_subnet_threshold = 20, resiliency_default_period_ms = 0")
    lab = lab.replace('owner = "HV-3"', 'owner = "HV-3"\npreferred_owners = ["HV-3", "HV-4"]')
    status, verdict = attack(tmp_path, APPLICATION, "--max-recovery=20", "--verify=true", *SHORT_RUN, lab=lab)
    assert status == Exit.FAILED
    assert "(after kill rack:R)" in checks_with("failed", verdict)[PROGRAMS_LAST]


def test_program_that_uses_up_the_labs_own_threshold_after_a_crash_fails_the_run(tmp_path: Path) -> None:
    program = LOCKING_PROGRAM.format(on_stale_lock=UNLOCK_AT_EIGHTH_START).replace("sleep 3", ":")
    (tmp_path / "app.sh").write_text(program)
    resource = APPLICATION.replace("restart_threshold = 1000", "")
    failed = failed_checks(tmp_path, resource, "--max-recovery=20", *SHORT_RUN)
    # Which check finds it depends on whether a poll sees the role Online between two of its failures.
    problem = failed.get(FAILS_OVER) or failed[PROGRAMS_LAST]
    assert "Shop" in problem
    assert "HV-3" in problem


def test_program_that_one_restart_cures_passes(tmp_path: Path) -> None:
    (tmp_path / "app.sh").write_text(LOCKING_PROGRAM.format(on_stale_lock="rm lock"))
    assert failed_checks(tmp_path, APPLICATION, "--verify=test -e lock", *SHORT_RUN) == {}


@pytest.mark.parametrize("options", [SHORT_RUN, WATCHED_CRASH])
def test_program_that_waits_for_a_stale_lock_does_not_pass(tmp_path: Path, options: tuple[str, ...]) -> None:
    (tmp_path / "app.sh").write_text(WAITING_PROGRAM.format(on_stale_lock="true"))
    status, verdict = attack(tmp_path, APPLICATION, *options)
    assert (status, list(checks_with("inconclusive", verdict))) == (Exit.INCONCLUSIVE, [PROGRAMS_WORK])


def test_scenario_with_a_verdict_says_at_its_start_that_a_program_needs_a_verify_command(tmp_path: Path) -> None:
    (tmp_path / "app.sh").write_text(WAITING_PROGRAM.format(on_stale_lock="true"))
    (tmp_path / "lab.toml").write_text(LAB.format(resource=APPLICATION.format(folder=tmp_path)))
    kill = '{ do = "kill", target = "HV-3", expect = { within_s = 300, online = "all" } }'
    (tmp_path / "crash.toml").write_text(f'why = "The role fails over."\nlab = "lab.toml"\nstep = [{kill}]\n[verdict]')
    done = Hvc(tmp_path)("run", "--trust", "--verbose", "crash.toml", timeout=600)
    assert done.returncode == Exit.INCONCLUSIVE
    assert "cannot pass without a verify command that uses 'Program' of Shop" in done.stdout + done.stderr


@pytest.mark.parametrize(("on_stale_lock", "expected"), [("true", Exit.FAILED), ("rm lock", Exit.OK)])
def test_verify_command_decides_whether_a_program_works(tmp_path: Path, on_stale_lock: str, expected: Exit) -> None:
    (tmp_path / "app.sh").write_text(WAITING_PROGRAM.format(on_stale_lock=on_stale_lock))
    status, verdict = attack(tmp_path, APPLICATION, VERIFY_REPLY, *SHORT_RUN)
    assert status == expected
    assert PROGRAMS_LAST in checks_with("passed", verdict)


@pytest.mark.parametrize("faults", [(), ("--kind=drain", "--target=HV-3")], ids=["default", "drain"])
def test_program_that_answers_only_at_home_fails_the_run_and_its_replay_although_it_fails_back(
    tmp_path: Path, faults: tuple[str, ...]
) -> None:
    (tmp_path / "app.sh").write_text(HOME_PROGRAM.format(home="HV-3"))
    status, verdict = attack(tmp_path, APPLICATION, VERIFY_REPLY, *SHORT_RUN, *faults, lab=FAILING_BACK)
    failed = checks_with("failed", verdict)
    assert (status, list(failed)) == (Exit.FAILED, [VERIFY])
    assert re.match("with Shop on HV-[12] during (kill|drain) HV-3, it exited with status 124", failed[VERIFY])
    replay = Hvc(tmp_path)("run", "--trust", "chaos-2.toml", timeout=600)
    assert replay.returncode == Exit.FAILED
    assert re.search("with Shop on HV-[12] .*status 124", replay.stdout + replay.stderr)


def test_program_that_answers_everywhere_passes_with_a_final_check_of_the_labs_health(tmp_path: Path) -> None:
    (tmp_path / "app.sh").write_text(HOME_PROGRAM.format(home="HV-"))
    verify = f"{VERIFY_REPLY} && {{ [ $HVC_VERIFY_STAGE = interim ] || {PROGRAM} status --check; }}"
    status, verdict = attack(tmp_path, APPLICATION, verify, *SHORT_RUN, lab=FAILING_BACK)
    assert status == Exit.OK
    assert re.search("Shop on HV-[12].* HV-3$", checks_with("passed", verdict)[PROGRAMS_WORK])


def test_watch_that_ends_after_a_failback_has_not_verified_the_other_host(tmp_path: Path) -> None:
    (tmp_path / "app.sh").write_text(HOME_PROGRAM.format(home="HV-3"))
    script = "set -e; hvc move Shop HV-2; sleep 3; hvc move Shop HV-3".replace("hvc ", f"{PROGRAM} ")
    status, verdict = attack(tmp_path, APPLICATION, "--watch", f"--workload={script}", VERIFY_REPLY)
    assert (status, list(checks_with("inconclusive", verdict))) == (Exit.INCONCLUSIVE, [PROGRAMS_WORK])


def test_program_that_does_not_answer_where_the_run_finds_it_gets_no_fault(tmp_path: Path) -> None:
    (tmp_path / "app.sh").write_text(HOME_PROGRAM.format(home="'HV-[12]'"))
    status, error = attack(tmp_path, APPLICATION, VERIFY_REPLY, *SHORT_RUN)
    assert status == Exit.INCONCLUSIVE
    assert "--verify fails with Shop on HV-3, so no fault was injected" in error["detail"]


def test_script_may_start_for_its_pending_timeout_and_that_counts_as_downtime(tmp_path: Path) -> None:
    (tmp_path / "role.py").write_text("import time\ndef online(properties):\n    time.sleep(25)\n")
    failed = failed_checks(tmp_path, SCRIPT, *SHORT_RUN, "--max-downtime=18")
    assert list(failed) == [DOWNTIME]
    assert failed[DOWNTIME].startswith("Shop was down")


def test_default_run_freezes_no_local_host_whose_program_would_block_its_successor(tmp_path: Path) -> None:
    (tmp_path / "app.sh").write_text(EXCLUSIVE_PROGRAM)
    status, verdict = attack(tmp_path, APPLICATION, "--minutes=0.2", "--seed=2", VERIFY_LOCKED)
    assert status == Exit.OK
    assert NOT_FROZEN in verdict["notes"]


def test_program_that_its_frozen_instance_blocks_makes_the_run_inconclusive(tmp_path: Path) -> None:
    (tmp_path / "app.sh").write_text(EXCLUSIVE_PROGRAM)
    status, verdict = attack(tmp_path, APPLICATION, "--kind=freeze", "--target=HV-3", "--max-recovery=20", *SHORT_RUN)
    assert status == Exit.INCONCLUSIVE
    assert any("that it had on HV-3" in text for text in checks_with("inconclusive", verdict).values())


def test_server_whose_port_lingers_on_this_machine_makes_the_run_inconclusive(tmp_path: Path) -> None:
    (port,) = ports.free(1)
    (tmp_path / "server.py").write_text(SERVER_WITHOUT_REUSE.format(port=port))
    (tmp_path / "app.sh").write_text(f"exec {sys.executable} server.py")
    read_reply = f"import socket; assert socket.create_connection(('127.0.0.1', {port})).makefile().read()"
    verify = f'--verify={sys.executable} -c "{read_reply}"'
    options = ("--kind=kill", "--target=HV-3", "--max-recovery=20", verify)
    status, verdict = attack(tmp_path, APPLICATION, *options, *SHORT_RUN)
    assert status == Exit.INCONCLUSIVE
    for check in (PROGRAMS_LAST, VERIFY):
        assert "that it had on HV-3" in checks_with("inconclusive", verdict)[check]


def test_crash_loop_that_ends_in_time_counts_as_downtime(tmp_path: Path) -> None:
    (tmp_path / "app.sh").write_text(LOCKING_PROGRAM.format(on_stale_lock=UNLOCK_AT_EIGHTH_START))
    status, verdict = attack(tmp_path, APPLICATION, "--max-downtime=18", "--max-recovery=90", *SHORT_RUN)
    assert (status, list(checks_with("inconclusive", verdict))) == (Exit.INCONCLUSIVE, [DOWNTIME, PROGRAMS_WORK])
    assert max(verdict["clients"]["Shop"]["gaps_s"]) >= 8 * 3


def test_watch_expects_no_failover_to_undo_what_an_operator_has_stopped(tmp_path: Path) -> None:
    stops = "hvc move A HV-3; hvc set vm A adapter_connected=false; hvc offline Name"
    starts = "hvc set vm A adapter_connected=true; hvc online Program"
    script = f"set -e; {stops}; hvc kill HV-3; sleep 30; hvc start HV-3; {starts}".replace("hvc ", f"{PROGRAM} ")
    status, verdict = attack(tmp_path, NAMED_DATABASE, "--watch", f"--workload={script}")
    assert status == Exit.OK
    assert sorted(fault["kind"] for fault in verdict["faults"]) == ["disconnect", "kill", "offline"]


def test_requests_that_change_nothing_are_no_test(tmp_path: Path) -> None:
    script = "set -e; hvc online A; hvc online Shop; hvc online Program; hvc resume HV-1; hvc heal --all; sleep 2"
    status, verdict = attack(tmp_path, NAMED_DATABASE, "--watch", "--workload=" + script.replace("hvc ", f"{PROGRAM} "))
    assert (status, list(checks_with("inconclusive", verdict))) == (Exit.INCONCLUSIVE, [TESTED])


@pytest.mark.parametrize(
    "program", [LOCKING_PROGRAM.format(on_stale_lock="true"), ONE_HOST_PROGRAM], ids=["lock", "host"]
)
@pytest.mark.parametrize("repair", ["", ', { do = "start", target = "HV-3" }'], ids=["no repair", "repair"])
def test_scenario_that_expects_a_role_online_fails_if_its_program_keeps_exiting(
    tmp_path: Path, program: str, repair: str
) -> None:
    (tmp_path / "app.sh").write_text(program)
    (tmp_path / "lab.toml").write_text(LAB.format(resource=APPLICATION.format(folder=tmp_path)))
    kill = '{ do = "kill", target = "HV-3", expect = { within_s = 300, online = "all" } }'
    (tmp_path / "crash.toml").write_text(f'why = "The role fails over."\nlab = "lab.toml"\nstep = [{kill}{repair}]')
    done = Hvc(tmp_path)("run", "--trust", "crash.toml", timeout=600)
    assert done.returncode == Exit.FAILED
    assert "'Program' of Shop had" in done.stdout + done.stderr


def test_worker_that_holds_a_lock_ends_with_its_program_and_with_its_host(tmp_path: Path) -> None:
    daemon = "setsid --fork sh -c 'exec sleep 600'"  # it inherits the lock
    (tmp_path / "app.sh").write_text(f"exec 9>lock; flock --nonblock 9 || exit 1; {daemon}; exec sleep 600")
    script = "set -e; hvc move Shop HV-2; hvc kill HV-2; sleep 8; hvc start HV-2; hvc move Shop HV-2"
    script = script.replace("hvc ", f"{PROGRAM} ")
    status, verdict = attack(tmp_path, APPLICATION, "--watch", f"--workload={script}", VERIFY_LOCKED)
    assert status == Exit.OK
    assert PROGRAMS_LAST in checks_with("passed", verdict)


@pytest.mark.parametrize("service", ["", BESIDE_A_DATABASE], ids=["alone", "beside a database"])
@pytest.mark.parametrize("ending", ["", f"; {PROGRAM} online Program"], ids=["left offline", "back online"])
def test_program_that_an_operator_takes_offline_counts_as_downtime(tmp_path: Path, service: str, ending: str) -> None:
    (tmp_path / "app.sh").write_text("exec sleep 600")
    workload = f"--workload={PROGRAM} offline Program; sleep 10{ending}"
    status, verdict = attack(tmp_path, APPLICATION + service, "--watch", "--max-downtime=3", workload)
    failed = checks_with("failed", verdict)
    assert (status, list(failed)) == (Exit.FAILED, [DOWNTIME])
    assert "take 'Program' offline" in failed[DOWNTIME]
    assert (PROGRAMS_LAST in checks_with("passed", verdict)) == bool(ending)


def test_script_that_starts_after_the_roles_database_prolongs_a_failover(tmp_path: Path) -> None:
    (tmp_path / "role.py").write_text("import time\ndef online(properties):\n    time.sleep(25)\n")
    failed = failed_checks(tmp_path, SCRIPT + BESIDE_A_DATABASE, *WATCHED_CRASH, "--max-downtime=18")
    assert list(failed) == [DOWNTIME]
