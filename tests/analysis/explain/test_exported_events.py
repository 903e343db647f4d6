"""Events exported by Event Viewer and PowerShell in several languages, and replay of incidents."""

from pathlib import Path

import pytest

from analysis.explain import replay
from analysis.explain.analyse import analyse
from analysis.explain.logs.case import read
from model.errors import Failure
from model.lab.scenario_file import parse
from sim.scenario.run import run

LOGS = Path(__file__).with_name("logs")
ENGLISH = """\
Level,Date and Time,Source,Event ID,Task Category
Critical,2/6/2025 6:43:45 PM,Microsoft-Windows-FailoverClustering,1135,Node Mgr,"Cluster node 'HV-12' was removed from \
the active failover cluster membership.
Look at the network."
Error,2/6/2025 6:40:00 PM,Microsoft-Windows-Other,1135,None,"Something 'else' altogether."
"""
GERMAN = """\
Ebene,Datum und Uhrzeit,Quelle,Ereignis-ID,Aufgabenkategorie
Kritisch,06.02.2025 18:43:45,Microsoft-Windows-FailoverClustering,1135,Knoten-Manager,"Der \
Clusterknoten \u201eHV-12\u201c wurde entfernt."
"""
POWERSHELL = """\
#TYPE System.Diagnostics.Eventing.Reader.EventLogRecord
"Message";"Id";"ProviderName";"MachineName";"TimeCreated"
"Cluster node 'HV-12' was removed.";"1135";"Microsoft-Windows-FailoverClustering";"HV-11.corp.example";\
"06.02.2025 18:43:45"
"""
XML = """\
<?xml version="1.0" encoding="utf-8" standalone="yes"?>
<Events><Event xmlns="http://schemas.microsoft.com/win/2004/08/events/event"><System>
<Provider Name="Microsoft-Windows-FailoverClustering"/><EventID>1135</EventID>
<TimeCreated SystemTime="2025-02-06T18:43:45.800000000Z"/><Computer>HV-11.corp.example</Computer></System>
<EventData><Data Name="NodeName">HV-12</Data></EventData></Event></Events>
"""


@pytest.mark.parametrize("name", ["english.csv", "german.csv", "powershell.csv", "viewer.xml"])
def test_lost_node_is_found_in_every_export_format(name: str, tmp_path: Path) -> None:
    """Messages and dates are localised, so only the id and the quoted value are used."""
    text = {"english.csv": ENGLISH, "german.csv": GERMAN, "powershell.csv": POWERSHELL, "viewer.xml": XML}[name]
    (tmp_path / name).write_text(text, encoding="utf-8-sig" if name.endswith("csv") else "utf-8")
    (found,) = analyse([read(tmp_path / name)])
    (cause,) = found.focus.causes
    assert (cause.name, cause.lost) == ("node-died", ("HV-12",))
    assert (cause.at.hour, cause.at.minute) == (18, 43)


def test_file_without_events_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "prices.csv").write_text("item,price\nmilk,1\n")
    with pytest.raises(Failure, match="no exported events"):
        read(tmp_path / "prices.csv")


def test_replay_scenario_reproduces_the_node_loss() -> None:
    """The VMs stay online with the witness, but not on 2008 R2 without one."""
    (found,) = analyse([read(LOGS / "owner-dies-disks-taken.log")])
    text = replay.scenario(found.history)
    assert "HV-1" not in text, "the scenario must not contain real node names"
    assert run(parse("incident", text), 1).problem == ""
    without = text.replace("witness = true", "witness = false").replace("nodes = 2", 'nodes = 2\nprofile = "ws2008r2"')
    assert "no node leads" in run(parse("incident", without), 1).problem


def test_incident_without_a_lost_node_cannot_be_replayed() -> None:
    (found,) = analyse([read(LOGS / "name-deleted-from-directory.log")])
    with pytest.raises(Failure, match="no node was lost"):
        replay.scenario(found.history)
