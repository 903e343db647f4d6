"""Text as people post it: without times or levels, with redactions, and with one message spread over paragraphs."""

import pytest
from click.testing import CliRunner, Result

from frontends.cli.lab.explain import explain

SHARES = "ERR [RES] File Server <Files>: Fileshares failed health check during online, status 5."
MIGRATION = "Live migration of 'Virtual Machine {0}' failed.\n\n"
NO_MEMORY = "'{0}' could not initialize memory: Ran out of memory (0x8007000E).\n"


def paste(text: str) -> Result:
    """Run the command with `text` on standard input."""
    return CliRunner().invoke(explain, ["-"], input=text)


@pytest.mark.parametrize(
    "prefix",
    [
        "00000a10.00000b20::<time> ERR ",
        "00000a10.00000b20:: XXXX-XX-XX XX:XX:XX.XX ERR   ",
        "????????.????????::2020/??/??-??:??:??.??? ERR   ",
        "[Verbose] 00000a10.00000b20::YYYY/MM/DD-10:00:00.000 ERR ",
        "",
    ],
)
def test_unknown_error_counts_without_its_time_or_level(prefix: str) -> None:
    """It is listed, and the cause next to it is not certain."""
    assert "Confidence: certain" in paste(SHARES).output
    output = paste(f"{prefix}[RES] Widget <W>: the pump failed, status 1167\n{SHARES}").output
    assert "Confidence: likely (an error near it is not understood: line 1" in output
    assert "code 1167, device not connected" in output


def test_text_of_an_unknown_event_is_listed() -> None:
    """Text that has nothing to do with clusters is still refused."""
    result = paste("The cluster could not prime its pump (0x80070070).")
    assert result.exit_code == 1
    assert "code 0x80070070, the disk is full" in result.output
    assert "contains no cluster log lines" in str(paste("The cake failed to rise.").exception)


def test_reason_in_a_later_paragraph_belongs_to_the_failure() -> None:
    """The reason for the failure of another VM does not."""
    output = paste(MIGRATION.format("Shop") + NO_MEMORY.format("Shop")).output
    assert "Most likely cause: The live migration of Shop failed: the host has too little free memory" in output
    assert "Also seen" not in output
    output = paste(MIGRATION.format("Shop") + NO_MEMORY.format("Mail")).output
    assert "Most likely cause: The live migration of Shop failed.\n" in output


def test_limit_of_storage_migrations_is_not_taken_for_that_of_live_migrations() -> None:
    """The two limits are separate settings."""
    output = paste(
        "Storage migration for 'Shop' was not finished because maximum storage migration limit '2' was reached"
    ).output
    assert "The storage migration of Shop failed" in output
    assert "-MaximumStorageMigrations" in output


@pytest.mark.parametrize(("minute", "is_same"), [("00", True), ("20", False)])
def test_event_that_names_no_vm_gives_the_reason_for_a_simultaneous_failure(minute: str, is_same: bool) -> None:
    """Hyper-V logs the failed connection and the failed migration separately."""
    output = paste(
        "TimeCreated,Id,ProviderName,LevelDisplayName,Message\n"
        "2024-05-01 10:00:00,21111,Microsoft-Windows-Hyper-V-High-Availability,Error,Live migration of 'Shop' failed.\n"
        f"2024-05-01 10:{minute}:01,20306,Microsoft-Windows-Hyper-V-VMMS,Error,"
        "No connection for a Virtual Machine migration (0x8009030E).\n"
    ).output
    assert "Kerberos" in output
    assert ("2 incidents" not in output) is is_same


@pytest.mark.parametrize(
    ("message", "advice"),
    [
        ("1207\nDescription: The reason is: The specified domain either does not exist.", "find a domain controller"),
        ("1793\nDescription: ディスクは失敗です。 コード: 5", "Check the permissions"),
    ],
)
def test_advice_follows_from_a_code_in_words_or_in_another_language(message: str, advice: str) -> None:
    """The advice for the kind of event would point elsewhere."""
    assert advice in paste(f"Source: Microsoft-Windows-FailoverClustering\nEvent ID: {message}").output


def test_labels_may_differ_in_case() -> None:
    """The second event must not become part of the first one's message."""
    event = "Event {}: Microsoft-Windows-FailoverClustering\nEvent ID: 1135\nDescription: Cluster node '{}'was removed "
    event += "from the active failover cluster membership.\n\n"
    output = paste(event.format("Source", "HV-2") + event.format("source", "HV-3")).output
    assert "HV-2 was removed from the membership" in output
    assert "HV-3 was removed from the membership" in output


@pytest.mark.parametrize(
    "text",
    [
        "ERR [RHS] Online for resource Shop failed.",
        "WARN [RES] IP Address <Site B>: Unable to find netinterface for node 1 on network n, status 5035.\n"
        "ERR [RHS] Online for resource Site B failed.",
    ],
)
def test_failure_without_a_reason_or_with_a_routine_one_is_no_cause(text: str) -> None:
    """Every cluster with two sites logs the second text."""
    result = paste(text)
    assert result.exit_code == 1
    assert "No cause was found" in result.output


def test_log_line_without_a_time_after_an_event_is_not_part_of_it() -> None:
    """The event suggests corruption, but the line shows that a file could not be opened."""
    output = paste(
        "Source: Microsoft-Windows-FailoverClustering\nEvent ID: 1066\n"
        "Description: Disk resource 'Data' indicates corruption for volume 'E:'.\n\n"
        "ERR [RES] Physical Disk <Data>: VerifyFS: Failed to open file E:\\notes.txt Error: 5.\n"
    ).output
    assert "Most likely cause: notes.txt in the root of Data could not be opened" in output
    assert "Also seen" not in output


def test_lease_timeout_is_one_cause_with_or_without_a_name() -> None:
    """SQL Server leaves the name out of some lines."""
    unnamed = "WARN [RES] SQL Server Availability Group: [hadrag] Lease timeout detected\n"
    assert "did not renew its lease" in paste(unnamed).output
    output = paste(f"{unnamed}ERR [RES] SQL Server Availability Group <Sales>: The lease is no longer valid").output
    assert "so Sales went offline" in output
    assert "Also seen" not in output


def test_failure_with_an_unknown_reason_is_quoted() -> None:
    """The reader may understand the sentence that the catalogue lacks."""
    output = paste(MIGRATION.format("Shop") + "The pump ran dry.").output
    assert "Confidence: likely (the log reports the failure" in output
    assert "The pump ran dry." in output


def test_event_that_starts_with_another_label_is_not_part_of_the_previous_message() -> None:
    """People also write the names of labels and sources with other spacing."""
    output = paste(
        "Source: Widget\nEvent ID: 77\nLevel: Error\nDescription: The pump stopped.\n\n"
        "EventID: 6008\nSource: Event Log\nLevel: Error\nDescription: Der Rechner ging aus.\n"
    ).output
    assert "started after an unexpected shutdown" in output
    assert "Understood 1 of 2" in output


def test_spaces_around_a_name_do_not_make_it_another_resource() -> None:
    """Otherwise one failure would be reported twice."""
    line = "ERR [RES] Physical Disk <{}>: Failing online due to virtual disk in 'no redundancy' state.\n"
    output = paste(line.format(" Data") + line.format("Data")).output
    assert "keeps Data offline" in output
    assert "Also seen" not in output


def test_sentence_that_names_no_vm_continues_the_failure_before_it() -> None:
    """It has the error code."""
    output = paste(
        "'Virtual Machine Shop' failed to start.\n\nSome Controller: Failed to Power on with Error 'x' (0x80070020).\n"
    ).output
    assert "Shop did not start on this node (0x80070020, the file is in use)" in output
    assert "Also seen" not in output


def test_provider_is_read_under_its_short_label() -> None:
    """A lab's events have that label in JSON, and an id means nothing without its provider."""
    event = '{"time": "2024-05-01T10:00:00Z", "id": 1177, "level": "Critical", "provider": "FailoverClustering"}'
    assert "Quorum: lost" in paste(f"[{event}]").output


def test_warning_about_free_space_is_not_repeated_next_to_the_full_volume() -> None:
    """Hyper-V logs both events for one fault."""
    output = paste(
        "'Shop' is about to run out of disk space on 'V:'.\n\n"
        "'Shop' has been paused because it has run out of disk space on 'V:'.\n"
    ).output
    assert "Most likely cause: The volume of Shop is full" in output
    assert "Also seen" not in output


OLD_EVENT = (
    "Type: Error\nSource: ClusSvc\nEvent ID: {0}\n{1}\nComputer: HV-1\nDescription:\n"
    "Cluster resource 'Ledger Disk' in Resource Group 'Ledger' failed.\n"
)


@pytest.mark.parametrize(
    "when",
    [
        "Date: 3/18/2007\nTime: 2:41:07 PM",
        "Time: 14:41:07\nDate: 2007-03-18",
        "Datum: 18.03.2007\nZeit: 14:41:07",
        "Data: 18/03/2007\nOra: 14:41:07",
    ],
)
def test_separate_date_and_time_belong_to_one_event(when: str) -> None:
    result = paste(OLD_EVENT.format(1069, when) * 2)
    assert "Incident 1, 2007-03-18 14:41:07: Ledger Disk failed" in result.output
    assert "Understood 2 of 2" in result.output
    assert "only in part" not in result.output


def test_separate_date_and_time_columns_are_joined() -> None:
    output = paste("Type,Date,Time,Source,Event,Computer\nError,3/18/2007,2:41:07 PM,ClusSvc,1135,HV-1\n").output
    assert "Incident 1, 2007-03-18 14:41:07" in output


def test_placeholders_for_date_and_time_are_not_damage() -> None:
    assert "only in part" not in paste(OLD_EVENT.format(1069, "Date: <date>\nTime: <time>")).output


def test_id_of_the_old_provider_counts_only_if_it_kept_its_meaning() -> None:
    assert "Understood 0 of 1" in paste(OLD_EVENT.format(1230, "User: N/A")).output


@pytest.mark.parametrize(
    "prefix", ["00000a10.00000b20::2007/03/18-14:41:07.000 ", "00000a10.00000b20::<time> ERR ", "\nERR ", "\n[RES] "]
)
def test_log_line_after_an_event_is_counted_separately(prefix: str) -> None:
    """Old cluster logs have no levels and no components."""
    output = paste(OLD_EVENT.format(1069, "User: N/A") + f"{prefix}Widget <W>: the pump failed\n").output
    assert "'Ledger' failed.\n" in output
    assert "the pump failed\n" in output


@pytest.mark.parametrize("heading", ["Error Event ID {}", "**Event {}**", "2. FailoverClustering Error, EventID: {}"])
@pytest.mark.parametrize("labels", ["", "Source: FailoverClustering\nId: 1069\nLevel: Error\nDescription: "])
def test_heading_ends_the_message_before_it(heading: str, labels: str) -> None:
    """The heading is no error itself, and the unknown event below it is not hidden in the known one."""
    output = paste(
        f"{labels}Cluster resource 'Disk' in clustered role 'Shop' failed.\n\n"
        f"{heading.format(9999)}\nThe cluster could not prime its pump.\n"
    ).output
    assert "9999" not in output
    assert "Understood 1 of 2" in output


@pytest.mark.parametrize(
    "reason",
    [
        "The computer object associated with the resource could not be updated in domain 'example.test'.",
        "Attempt to locate a writeable domain controller (in domain example.test) failed.",
        "Ensure that the network adapters for dependent IP address resources can reach DNS.",
    ],
)
def test_name_that_cannot_come_online_is_an_incident(reason: str) -> None:
    output = paste(f"Cluster network name resource 'Shop' cannot be brought online. {reason}").output
    assert "Incident 1: Shop failed\n  Most likely cause" in output


def test_fault_without_an_effect_is_a_finding_and_not_a_cause() -> None:
    """The name stays online in this form of event 1207."""
    output = paste("The object of the cluster network name resource 'Shop' could not be updated in domain 'x'.").output
    assert "No incident was found" in output
    assert "Finding: The computer account of Shop" in output


@pytest.mark.parametrize(
    ("ending", "reason"),
    [
        ("because the access to update the secure DNS Zone was denied.", "access was denied"),
        ("because the corresponding DNS Zone does not accept dynamic updates.", "the zone does not accept"),
        ("because a DNS server could not be reached.", "no DNS server was reachable"),
        ("for the following reason:\nDNS operation refused.", "DNS operation refused"),
    ],
)
def test_failed_dns_registration_gives_its_reason(ending: str, reason: str) -> None:
    output = paste(f"Resource 'Shop' failed registration of one or more associated DNS name(s) {ending}").output
    assert f"Finding: A network name could not be registered in DNS: {reason}" in output


@pytest.mark.parametrize(
    "text",
    [
        "An error occurred attempting to bring the 'Shop' resource online:\n\nError ID: 5071",
        "Failed to bring the resource 'Shop' online.\n\nError Code: 0x800713cf",
        "Failed to bring the resource 'Shop' online.\n\nThe owner node cannot run this resource.",
        "An error occurred while attempting to bring the resource 'Shop' online.\n"
        "The node is not a possible owner of the group.",
    ],
)
def test_error_of_a_dialog_or_cmdlet_is_a_failed_start(text: str) -> None:
    output = paste(text).output
    assert "Most likely cause: Shop did not start" in output
    assert "Get-ClusterOwnerNode" in output
    assert "Also seen" not in output
