"""Users and their commands get the addresses of a lab in containers that work where they are."""

from model.lab import lab_file
from model.values import replace
from orchestrator.driver.driver import Address, Addresses
from orchestrator.driver.project_record import definition_of
from orchestrator.driver.switch_ports import declared_ports, published_addresses
from tests.repo.tree import ROOT

DECLARED = "switch:18081:19081-19088 switch:8081:9081 switch:8082: switch:18081:25432 switch-app:8082:9082"
ADDRESSES = Addresses(
    vms={"D1": Address("172.18.0.5", 8081), "Unpublished": Address("172.18.0.5", 8082)},
    ports={"DB": {5432: Address("172.18.0.5", 18081), 22: Address("172.18.0.5", 18082)}},
    published=published_addresses(declared_ports(DECLARED, "switch")),
)


def test_users_get_published_addresses_and_a_fixed_port_is_preferred() -> None:
    shown = ADDRESSES.for_users(definition_of(lab_file.load(ROOT / "compose" / "lab.toml")))
    assert (shown.of("D1"), shown.of("Unpublished")) == ("127.0.0.1:9081", "172.18.0.5:8082")
    assert shown.ports_of("DB") == {"5432": "127.0.0.1:25432", "22": "127.0.0.1:19082"}


def test_commands_get_the_published_address_or_in_a_container_the_name_of_the_switch() -> None:
    assert ADDRESSES.for_commands().of("D1") == "127.0.0.1:9081"
    assert replace(ADDRESSES, switch_name="switch").for_commands().of("D1") == "switch:8081"


def test_port_on_all_interfaces_is_shown_on_loopback() -> None:
    assert published_addresses([(8081, "::", 80), (8081, "0.0.0.0", 80)]) == {8081: Address("127.0.0.1", 80)}
