"""Every export format yields the same record. The samples are our own, in the layouts that the tools write."""

import json
import textwrap
from datetime import UTC, datetime
from io import BytesIO

import pytest

from analysis.explain.logs import dates, inputs
from analysis.explain.logs.case import PHRASES
from analysis.explain.logs.records import Log
from model.errors import Failure
from tests.analysis.explain.evtx_writer import CHUNK, chunk, evtx
from tests.analysis.explain.xml_events import PROVIDER, event

TEXT = "Cluster node 'HV-12' was removed.\n\nCheck the network."
AT = datetime(2025, 2, 16, 18, 43, 45, tzinfo=UTC)


def read(content: str | bytes, encoding: str = "utf-8") -> list[Log]:
    """Read a file with this content. Text gets the line ends of Windows."""
    data = content if isinstance(content, bytes) else content.replace("\n", "\r\n").encode(encoding)
    return inputs.read(inputs.from_stream("events", BytesIO(data)), PHRASES)


WIN_EVENT = {"Id": 1135, "Level": 1, "ProviderName": PROVIDER, "MachineName": "HV-11", "Message": TEXT}
VIEWER = (
    f"Log Name:      System\nSource:        {PROVIDER}\nDate:          2/16/2025 6:43:45 PM\nEvent ID:      1135\n"
    f"Task Category: Node Mgr\nLevel:         Critical\nKeywords:      \nComputer:      HV-11\nDescription:\n{TEXT}\n"
)
WITH_MESSAGE = {
    "viewer CSV": "Level,Date and Time,Source,Event ID,Task Category\n"
    f'Critical,2/16/2025 6:43:45 PM,{PROVIDER},1135,Node Mgr,"{TEXT}"\n',
    "viewer CSV, Polish": "Poziom,Data i godzina,Źródło,Identyfikator zdarzenia,Kategoria zadania\n"
    f'Krytyczne,16.02.2025 18:43:45,{PROVIDER},1135,Brak,"{TEXT}"\n',
    "viewer table": "Level\tDate and Time\tSource\tEvent ID\tTask Category\n"
    f"Critical\t16/02/2025 18:43:45\t{PROVIDER}\t1135\tNode Mgr\t{TEXT}\n",
    "Get-WinEvent CSV": '"Message";"Id";"Level";"ProviderName";"TimeCreated";"LevelDisplayName"\n'
    f'"{TEXT}";"1135";"1";"{PROVIDER}";"16.02.2025 18:43:45";"Kritisch"\n',
    "Get-EventLog CSV": '#TYPE System.Diagnostics.EventLogEntry\n"Data","EntryType","Message","Source","InstanceId",'
    f'"TimeGenerated"\n"System.Byte[]","0","{TEXT}","{PROVIDER}","{0xC0000000 + 1135}","2/16/2025 6:43:45 PM"\n',
    "JSON 5.1": json.dumps([WIN_EVENT | {"TimeCreated": "/Date(1739731425000)/"}], indent=4).replace("/", r"\/"),
    "JSON 7": json.dumps(WIN_EVENT | {"TimeCreated": "2025-02-16T19:43:45+01:00"}),
    "Clixml": '<Objs Version="1.1.0.1" xmlns="http://schemas.microsoft.com/powershell/2004/04"><Obj RefId="0"><Props>'
    f'<I32 N="Id">1135</I32><By N="Level">1</By><S N="ProviderName">{PROVIDER}</S>'
    '<DT N="TimeCreated">2025-02-16T10:43:45.0000000-08:00</DT></Props>'
    f'<MS><S N="Message">{TEXT.replace(chr(10), "_x000D__x000A_")}</S></MS></Obj></Objs>',
    "rendered XML": event().replace("</Event>", f"<RenderingInfo><Message>{TEXT}</Message></RenderingInfo></Event>"),
    "viewer text": VIEWER,
    "viewer text with XML": VIEWER.replace("6:43", "7:43") + "Event Xml:\n" + event().replace("><", ">\n<"),
    "viewer text, French": f"Nom du journal :System\nSource :       {PROVIDER}\nDate :         16/02/2025 18:43:45\n"
    f"ID de l’événement :1135\nCatégorie de la tâche :Aucun\nNiveau :       Critique\nDescription :\n{TEXT}\n",
    "viewer text, Italian": f"Nome registro: System\nOrigine: {PROVIDER}\nData: 16/02/2025 18:43:45\n"
    f"ID evento: 1135\nLivello: Critico\nDescrizione:\n{TEXT}\n",
    "wevtutil text": f"Event[0]:\n  Log Name: System\n  Source: {PROVIDER}\n  Date: 2025-02-16T18:43:45.000\n"
    f"  Event ID: 1135\n  Level: Critical\n  User Name: NT AUTHORITY\\SYSTEM\n  Description: \n{TEXT}\n",
    "Format-List": "PS C:\\> Get-WinEvent System | fl *\n\nMessage          : "
    + TEXT.replace("\n", "\n" + " " * 19)
    + f"\nId               : 1135\nVersion          : 0\nProviderName     : {PROVIDER}\n"
    "TimeCreated      : 2/16/2025 6:43:45 PM\nLevelDisplayName : Critical\n",
    "Format-Table": f"\n   ProviderName: {PROVIDER}\n\nTimeCreated             Id LevelDisplayName Message\n"
    "-----------             -- ---------------- -------\n2/16/2025 6:43:45 PM  1135 Critical         "
    + TEXT.replace("\n\n", "\n" + " " * 44 + "\n" + " " * 44),
}
WITH_DATA: dict[str, str | bytes] = {
    "viewer XML": f'<?xml version="1.0" encoding="utf-8"?>\n<Events>{event()}</Events>',
    "wevtutil XML": event().replace('"', "'"),
    "python-evtx": event("2025-02-16 18:43:45", "<Data>&lt;string&gt;HV-12&lt;/string&gt;\n</Data>"),
    "python-evtx, unescaped": event("2025-02-16 18:43:45", "<Data><string>HV-12</string>\n</Data>"),
    "no description": json.dumps(
        WIN_EVENT
        | {
            "TimeCreated": AT.isoformat(),
            "Message": "The description for Event ID '1135' in Source 'X' cannot be found.  The following information "
            "is part of the event:'HV-12'",
        }
    ),
    "evtx": evtx(chunk(1, [event()])),
    "evtx, classic event": evtx(chunk(1, [event(data="<Data>HV-12</Data>", number='<EventID Qualifiers="1">1135')])),
}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("name", [*WITH_MESSAGE, *WITH_DATA])
def test_every_format_yields_the_same_record(name: str, encoding: str) -> None:
    """The format is detected from the content, and a message of several lines stays whole."""
    (log,) = read(WITH_MESSAGE.get(name) or WITH_DATA[name], encoding)
    (line,) = log.lines
    assert (line.provider, line.event_id, line.level, line.time, log.damage) == (PROVIDER, 1135, "CRIT", AT, [])
    assert line.text == TEXT if name in WITH_MESSAGE else list(line.data.values()) == ["HV-12"]


@pytest.mark.parametrize("name", ["viewer text", "wevtutil text", "Format-List", "wevtutil XML", "JSON 7"])
def test_consecutive_events_are_kept_apart(name: str) -> None:
    """These formats have no enclosing element."""
    text = str({**WITH_MESSAGE, **WITH_DATA}[name]).removeprefix("PS C:\\> Get-WinEvent System | fl *")
    (log,) = read(text + "\n" + text.replace("1135", "1177"))
    assert [line.event_id for line in log.lines] == [1135, 1177]
    assert log.lines[0].text == log.lines[1].text


@pytest.mark.parametrize("breaks_words", [False, True])
def test_wrapped_message_is_joined(breaks_words: bool) -> None:
    """PowerShell wraps between words only in a few locales."""
    text = " ".join(f"Cluster node 'HV-{number}' was removed from the active membership." for number in range(7))
    rows = [text[at : at + 70] for at in range(0, len(text), 70)] if breaks_words else textwrap.wrap(text, 70)
    (log,) = read("Id      : 1135\nMessage : " + "\n          ".join(rows))
    assert log.lines[0].text == text


def test_labels_inside_a_message_do_not_end_it() -> None:
    """Many messages list their details as "label: value"."""
    (log,) = read(VIEWER + "Source: another\nComputer: HV-99\n")
    assert [(line.node, line.text) for line in log.lines] == [("HV-11", f"{TEXT}\nSource: another\nComputer: HV-99")]


def test_post_with_events_and_cluster_log_lines_yields_both() -> None:
    """Neither kind of record hides the other."""
    events, lines = read(f"Hello,\n{VIEWER}\n00000b1c.00000a0c::2025/02/16-18:43:46.000 ERR   lost quorum\n")
    assert [line.text for line in (*events.lines, *lines.lines)] == [TEXT, "lost quorum"]


def test_shortened_table_is_reported() -> None:
    """Get-EventLog's default table has no year, and cuts both the provider and the message."""
    (log,) = read(
        "   Index Time          EntryType   Source                 InstanceID Message\n"
        "   ----- ----          ---------   ------                 ---------- -------\n"
        "  812345 Feb 16 18:43  Error       Microsoft-Windows...         1069 Cluster resource 'Disk 1' of ty...\n"
    )
    assert [(line.event_id, line.level, line.provider) for line in log.lines] == [(1069, "ERR", "")]
    assert "Format-List" in log.damage[0]


def test_export_of_several_computers_is_split() -> None:
    """Each node's events are that node's log."""
    assert [log.node for log in read(event() + event().replace("HV-11", "HV-13"))] == ["HV-11", "HV-13"]


def test_spreadsheet_in_windows_1252_is_read() -> None:
    """A spreadsheet also cuts the seconds."""
    (log,) = read(f"EventID;Source;TimeGenerated;Message\n1069;{PROVIDER};16.02.2025 18:43;Büro\n", "cp1252")
    assert (log.lines[0].text, log.first) == ("Büro", AT.replace(second=0))


def test_wrapped_evtx_with_a_bad_chunk_is_read_in_time_order() -> None:
    """The newest chunk comes first, and the chunk after it has been overwritten."""
    times = [f"2025-02-16T18:43:0{second}Z" for second in range(4)]
    new, old = chunk(3, [event(time) for time in times[2:]]), chunk(1, [event(time) for time in times[:2]])
    (log,) = read(evtx(new, b"x" * CHUNK, old))
    assert [(line.number, line.at.second) for line in log.lines] == [(1, 0), (2, 1), (3, 2), (4, 3)]
    assert "damaged chunks" in log.damage[0]


@pytest.mark.parametrize(
    "content",
    [
        event() + event()[:-40],
        f"[{WITH_MESSAGE['JSON 7']},{WITH_MESSAGE['JSON 7'][:-9]}",
        WITH_MESSAGE["viewer CSV"] + "Error,2/16/2025",
        evtx(chunk(1, [event()]), chunk(2, [event()]))[:-CHUNK],
    ],
    ids=["XML", "JSON", "CSV", "evtx"],
)
def test_truncated_export_is_read_in_part(content: str | bytes) -> None:
    """The intact event is kept, and the loss is reported."""
    (log,) = read(content)
    assert len(log.lines) == 1
    assert log.damage


@pytest.mark.parametrize(
    "content", [b"ElfFile\0" + bytes(4088), b"ElfFile\0", b'{"id": 7}', b"<html></html>", b"a,b,c,d,e\n1,2,3,x,5", b""]
)
def test_file_without_events_is_refused(content: bytes) -> None:
    """An empty .evtx file is not mistaken for a cluster log."""
    with pytest.raises(Failure, match="no readable events" if content.startswith((b"Elf", b"{")) else "no cluster log"):
        read(content)


@pytest.mark.parametrize(
    "text",
    [
        *("2/16/2025 6:43:45\u202fPM", "16/02/25 6:43:45 p. m.", "16-2-2025 18:43:45", "16.2.2025 18.43.45"),
        *("2025/2/16 下午 06:43:45", "2025-02-16 오후 6:43:45", "2025. 02. 16. 18:43:45", "16-Feb-25 6:43:45 PM"),
        "Sunday, February 16, 2025 6:43:45 PM",
    ],
)
def test_time_formats_of_other_locales(text: str) -> None:
    """None of these needs a guess."""
    assert dates.parse([text]) == dates.Times([AT], is_local=True, assumed=None)


@pytest.mark.parametrize(
    ("days", "order", "month", "assumed"),
    [
        (["2/6/2025", "2/13/2025"], None, 2, None),
        (["2/6/2025", "13/6/2025"], None, 6, None),
        (["2/6/2025", "1/7/2025", "2/7/2025"], None, 6, None),  # sorted only if the day comes first
        (["02.06.2025"], None, 6, None),
        (["2/6/2025"], None, 2, "mdy"),
        (["02/06/2025"], None, 6, "dmy"),
        (["2/6/2025"], "dmy", 6, None),
    ],
)
def test_date_order_is_inferred_from_the_whole_file(
    days: list[str], order: dates.DateOrder | None, month: int, assumed: str | None
) -> None:
    """If the file allows both orders, the guess is reported."""
    times = dates.parse([f"{day} 12:00:00 AM" for day in days], order)
    assert times.values[0] == datetime(2025, month, 8 - month, tzinfo=UTC)
    assert times.assumed == assumed
