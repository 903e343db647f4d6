"""Operations on sites, racks and chassis, which mirror the cmdlets for fault domains."""

from typing import Annotated, Literal

from .definition import Cli, Operation, Ref, Spec, usage


class AddFaultDomain(Operation):
    """Create an empty site, rack or chassis.

    `hvc set node` needs no such step: it creates the fault domains that it names.

    Raises:
        NOT_FOUND: There is no such parent.
        REFUSED: The name is taken, the parent is not of a wider level, the profile has no fault domains, or the
            cluster has no quorum.
        USAGE: The name is invalid.
    """

    name: Annotated[str, Ref.FAULT_DOMAIN, "The name of the new fault domain."]
    level: Annotated[Literal["site", "rack", "chassis"], "The fault domain level."] = "site"
    parent: Annotated[str, Ref.FAULT_DOMAIN, "The site or rack that contains it."] = ""
    text: Annotated[str, Cli("--description"), "A description, which is only stored."] = ""
    location: Annotated[str, "A location, which is only stored."] = ""

    SPEC = Spec("node", "add faultdomain", {"name": "Paris"})

    def _check_combination(self) -> None:
        if not self.name or not self.name.isprintable():
            raise usage(f"{self.name[:80]!r} is not a valid name", "use printable characters")


class SetFaultDomain(Operation):
    """Move a node, chassis or rack into another fault domain, or describe a fault domain.

    Raises:
        NOT_FOUND: There is no such fault domain or parent.
        REFUSED: The parent is not of a wider level, several fault domains have the name, or the cluster has no quorum.
    """

    name: Annotated[str, Ref.FAULT_DOMAIN, "The name of a site, rack, chassis or node (case-insensitive)."]
    parent: Annotated[str | None, Ref.FAULT_DOMAIN, "The fault domain to move it to, or an empty text for none."] = None
    text: Annotated[str | None, Cli("--description"), "A description, which is only stored."] = None
    location: Annotated[str | None, "A location, which is only stored."] = None

    SPEC = Spec("node", "set faultdomain", {"name": "HyperV-3", "parent": "Paris"})


class RemoveFaultDomain(Operation):
    """Remove an empty site, rack or chassis.

    Raises:
        NOT_FOUND: There is no such fault domain.
        REFUSED: It is not empty, it is the preferred site, or the cluster has no quorum.
    """

    name: Annotated[str, Ref.FAULT_DOMAIN, "The name of a site, rack or chassis (case-insensitive)."]

    SPEC = Spec("node", "remove faultdomain", {"name": "Paris"})
