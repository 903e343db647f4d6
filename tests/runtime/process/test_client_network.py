"""Finding the network of the clients by the names that a compose file gives."""

from pathlib import Path

from runtime.process.client_network import ClientNetwork

LOOPBACK_ROUTE = "Iface Destination Gateway Flags RefCnt Use Metric Mask\nlo 0000007F 00000000 0001 0 0 0 000000FF\n"


async def test_network_whose_name_is_too_long_for_dns_is_found_by_its_alias(tmp_path: Path) -> None:
    routes = tmp_path / "route"
    routes.write_text(LOOPBACK_ROUTE)
    project = "p" * 56
    assert await ClientNetwork([f"hyperv-1.{project}_clients", "localhost"], routes).is_connected()
