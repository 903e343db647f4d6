"""Builds events as Windows exports them."""

PROVIDER = "Microsoft-Windows-FailoverClustering"
NAMED = '<Data Name="NodeName">HV-12</Data>'


def event(time: str = "2025-02-16T18:43:45.000000000Z", data: str = NAMED, number: str = "<EventID>1135") -> str:
    """Return the XML of one event."""
    return (
        f'<Event xmlns="http://schemas.microsoft.com/win/2004/08/events/event"><System><Provider Name="{PROVIDER}"/>'
        f'{number}</EventID><Level>1</Level><TimeCreated SystemTime="{time}"/>'
        f"<Computer>HV-11.corp.example</Computer></System><EventData>{data}</EventData></Event>"
    )
