"""Parses a study file: the components' failure rates and the topologies to compare.

All problems in a file are reported together, each with its line number.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from random import Random
from typing import Any, Final, TypeVar

from model.cluster.definition import ClusterDefinition, GroupDefinition, NodeDefinition
from model.cluster.properties import DEFAULT_PROFILE, PROFILES, Properties, defaults, problems, with_values
from model.cluster.vocabulary import LunId, NodeId, PathName
from model.formats.diagnostics import Complaints, TomlSyntaxError, parse_toml, shown

R = TypeVar("R")

SECONDS: Final = {"mttr_h": 3600.0, "mttr_min": 60.0, "mttr_s": 1.0}
BUS_NAMES: Final = "ABCD"
MAX_HOSTS: Final = 16  # every incident is simulated with the real cores; larger clusters would take hours
MAX_VMS: Final = 64
MAX_YEARS: Final = 10_000_000.0
MAX_BOOT_S: Final = 150.0  # bringing a VM online, including its disk, times out after 180 s (pending_timeout_ms)
MAX_HOURS: Final = 1e9

_FILE_KEYS: Final = ("boot_s", "rates", "repair_crews", "seed", "topology", "vms", "why", "years")
_QUESTION_KEYS: Final = ("rates", "seed", "why", "years")
_RATE_KEYS: Final = ("failure", "failure_shape", "mttf_h", *SECONDS, "repair", "repair_shape")
_TOPOLOGY_KEYS: Final = (
    "arrays", "buses", "dynamic_quorum", "hosts", "name", "paths", "profile", "vms", "witness",
)  # fmt: skip


class Component(Enum):
    """A component that can fail and be repaired. The value is its key in [rates]."""

    HOST = "host"
    ARRAY = "array"
    PATH = "path"
    BUS = "bus"
    GUEST_OS = "guest_os"
    APPLICATION = "application"


class Distribution(Enum):
    """The probability distribution of a duration."""

    EXPONENTIAL = "exponential"
    WEIBULL = "weibull"
    FIXED = "fixed"


@dataclass(frozen=True, slots=True)
class RandomDuration:
    """A random duration. `mean_s` is infinite for an event that never happens."""

    mean_s: float
    distribution: Distribution = Distribution.EXPONENTIAL
    shape: float = 1.0

    def draw(self, random: Random) -> float:
        """Return a random sample in seconds."""
        if self.distribution is Distribution.FIXED or math.isinf(self.mean_s):
            return self.mean_s
        if self.distribution is Distribution.WEIBULL:
            return random.weibullvariate(self.mean_s / math.gamma(1 + 1 / self.shape), self.shape)
        return random.expovariate(1 / self.mean_s)


@dataclass(frozen=True, slots=True)
class Rate:
    """A component's time to failure and time to repair."""

    failure: RandomDuration
    repair: RandomDuration


@dataclass(frozen=True, slots=True)
class Topology:
    """One cluster configuration in a study."""

    name: str
    hosts: int
    witness: bool
    properties: Properties
    paths: int = 1
    buses: int = 2
    vms: int = 2
    boot_s: float = 30.0

    @property
    def bus_names(self) -> tuple[str, ...]:
        """The names of the heartbeat networks."""
        return tuple(BUS_NAMES[: self.buses])

    def definition(self, vms: int) -> ClusterDefinition:
        """Return the cluster definition for this topology with `vms` VMs."""
        nodes = tuple(NodeDefinition(NodeId(n), f"HyperV-{n}") for n in range(1, self.hosts + 1))
        boot_ms = round(self.boot_s * 1000)
        groups = tuple(GroupDefinition(f"D{n}", LunId(n + 1), boot_delay_ms=boot_ms) for n in range(1, vms + 1))
        paths = tuple(PathName(chr(ord("A") + n)) for n in range(self.paths))
        witness = LunId(1) if self.witness else None
        return ClusterDefinition("study", "study", nodes, groups, witness, paths, self.properties)


@dataclass(frozen=True, slots=True)
class Study:
    """A parsed study file."""

    name: str
    why: str
    years: float
    seed: int
    rates: Mapping[Component, Rate]
    topologies: tuple[Topology, ...]
    repair_crews: int | None = None


@dataclass(frozen=True, slots=True)
class RatesFile:
    """The settings common to all study files, with the rates keyed by name."""

    why: str
    years: float
    seed: int
    rates: Mapping[str, Rate]


class StudyError(Exception):
    """A study file is invalid. Each entry of `problems` starts with a line number."""

    def __init__(self, file: str, found: list[str]) -> None:
        self.file = file
        self.problems = found
        super().__init__(f"{file}: {'; '.join(found)}")


def read(file: str, data: bytes) -> Study:
    """Parse `data`, the contents of the study file named `file`. Raises StudyError."""
    name = file.replace("\\", "/").rpartition("/")[2].removesuffix(".toml")
    return _read(file, data, lambda reader: reader.study(name))


def read_rates(file: str, data: bytes, names: Sequence[str]) -> RatesFile:
    """Parse a file that has a rate for each of `names` and no topologies. Raises StudyError."""
    return _read(file, data, lambda reader: reader.rates_file(names, _QUESTION_KEYS))


def _read(file: str, data: bytes, parse: Callable[[_Reader], R]) -> R:
    try:
        text, document = parse_toml(data)
    except TomlSyntaxError as error:
        raise StudyError(file, [str(error)]) from None
    errors = Complaints(text)
    found = parse(_Reader(errors, document))
    if errors.found:
        raise StudyError(file, errors.sentences())
    return found


class _Reader:
    """Parses a document and collects its errors. The result is only meaningful if there were none."""

    def __init__(self, errors: Complaints, document: dict[str, Any]) -> None:
        self._errors = errors
        self._document = document

    def study(self, name: str) -> Study:
        """Parse the whole file."""
        document = self._document
        common = self.rates_file([component.value for component in Component], _FILE_KEYS)
        boot_s = self._number((), document, "boot_s", 30.0, 0.1, MAX_BOOT_S)
        crews = self._integer((), document, "repair_crews", 1, 1, 1000) if "repair_crews" in document else None
        vms = self._integer((), document, "vms", 2, 1, MAX_VMS)
        rates = {Component(name): rate for name, rate in common.rates.items()}
        return Study(name, common.why, common.years, common.seed, rates, self._topologies(vms, boot_s), crews)

    def rates_file(self, names: Sequence[str], keys: Sequence[str]) -> RatesFile:
        """Parse the common settings and the rates. `keys` lists the allowed top-level keys."""
        errors, document = self._errors, self._document
        errors.known((), document, keys)
        why = document.get("why")
        if not isinstance(why, str) or not why.strip():
            errors.add((), "`why` is missing; describe the study's question in one sentence", "why")
        years = errors.number((), document, "years", 1, MAX_YEARS, "set the number of years to simulate, such as 20000")
        seed = self._integer((), document, "seed", 1, 0, 2**63 - 1)
        return RatesFile(str(why).strip(), years or 1.0, seed, self._rates(names))

    def _integer(
        self, path: tuple[str | int, ...], table: Mapping[str, Any], key: str, default: int, minimum: int, maximum: int
    ) -> int:
        value = table.get(key, default)
        if type(value) is int and minimum <= value <= maximum:
            return value
        self._errors.add(path, f"`{key}` is {shown(value)}; use an integer from {minimum} to {maximum}", key)
        return default

    def _number(
        self,
        path: tuple[str | int, ...],
        table: Mapping[str, Any],
        key: str,
        default: float,
        minimum: float,
        maximum: float,
    ) -> float:
        if key not in table:
            return default
        value = self._errors.number(path, table, key, minimum, maximum, f"use a number from {minimum:g} to {maximum:g}")
        return default if value is None else value

    def _rates(self, names: Sequence[str]) -> dict[str, Rate]:
        errors = self._errors
        tables = self._document.get("rates", {})
        if not isinstance(tables, dict):
            errors.add((), "`rates` must be a table, such as [rates.host]", "rates")
            return {}
        errors.known(("rates",), tables, names)
        found: dict[str, Rate] = {}
        for name in names:
            table = tables.get(name)
            if isinstance(table, dict):
                found[name] = self._rate(name, table)
            else:
                remedy = f"add [rates.{name}] with mttf_h and one of {', '.join(SECONDS)}"
                errors.add(("rates",), f"the rates of `{name}` are missing; {remedy}", name)
        return found

    def _rate(self, name: str, table: Mapping[str, Any]) -> Rate:
        errors, path = self._errors, ("rates", name)
        errors.known(path, table, _RATE_KEYS)
        if table.get("mttf_h") == math.inf:
            mttf_h: float | None = math.inf
        else:
            remedy = "set the mean time to failure in hours, or inf for never"
            mttf_h = errors.number(path, table, "mttf_h", 1e-3, MAX_HOURS, remedy)
        given = [key for key in SECONDS if key in table]
        mttr_s: float | None = None
        if len(given) == 1:
            minimum = 1e-3 / SECONDS[given[0]]
            mttr = errors.number(path, table, given[0], minimum, MAX_HOURS, "set a mean time to repair above 0")
            mttr_s = None if mttr is None else mttr * SECONDS[given[0]]
        elif given:
            errors.add(path, f"{' and '.join(given)} both set the repair time; keep only one", given[1])
        else:
            names = ", ".join(f"`{key}`" for key in SECONDS)
            errors.add(path, f"the mean time to repair is missing; set one of {names}", "mttr_h")
        return Rate(
            self._distribution(path, table, "failure", (mttf_h or 1.0) * 3600),
            self._distribution(path, table, "repair", mttr_s or 1.0),
        )

    def _distribution(
        self, path: tuple[str | int, ...], table: Mapping[str, Any], key: str, mean_s: float
    ) -> RandomDuration:
        errors, shape_key = self._errors, f"{key}_shape"
        value = table.get(key, Distribution.EXPONENTIAL.value)
        distribution = next((distribution for distribution in Distribution if distribution.value == value), None)
        if distribution is None:
            errors.add(
                path,
                f"`{key}` is {shown(value)}; use one of {', '.join(d.value for d in Distribution)}",
                key,
            )
            distribution = Distribution.EXPONENTIAL
        elif distribution is Distribution.WEIBULL and shape_key not in table:
            errors.add(path, f"`{shape_key}` is missing; Weibull needs a shape (1 is exponential)", key)
        elif distribution is not Distribution.WEIBULL and shape_key in table:
            errors.add(path, f'`{shape_key}` requires {key} = "weibull"; set that or remove the shape', shape_key)
        return RandomDuration(mean_s, distribution, self._number(path, table, shape_key, 1.0, 0.2, 20.0))

    def _topologies(self, vms: int, boot_s: float) -> tuple[Topology, ...]:
        errors = self._errors
        tables = self._document.get("topology", [])
        if not isinstance(tables, list) or not tables or not all(isinstance(table, dict) for table in tables):
            errors.add((), "there is nothing to compare; add at least one [[topology]] table", "topology")
            return ()
        found = tuple(self._topology(at, table, vms, boot_s) for at, table in enumerate(tables))
        for at, topology in enumerate(found):
            if topology.name and topology.name in [other.name for other in found[:at]]:
                errors.add(("topology", at), f"duplicate topology name {topology.name!r}; rename one", "name")
        return found

    def _topology(self, at: int, table: Mapping[str, Any], vms: int, boot_s: float) -> Topology:
        errors, path = self._errors, ("topology", at)
        errors.known(path, table, _TOPOLOGY_KEYS)
        name = table.get("name")
        if not isinstance(name, str) or not name.strip() or len(name) > 60 or "\n" in name or "|" in name:
            errors.add(path, "`name` must be one line of 1 to 60 characters, without `|`", "name")
            name = ""
        for key in ("hosts", "witness"):
            if key not in table:
                errors.add(path, f"`{key}` is missing; every topology must set it", key)
        if table.get("arrays", 1) != 1:
            errors.add(path, "`arrays` can only be 1: the emulator has one shared array and no replication", "arrays")
        return Topology(
            name.strip(),
            self._integer(path, table, "hosts", 1, 1, MAX_HOSTS),
            errors.truth(path, table, "witness", False),
            self._properties(path, table),
            self._integer(path, table, "paths", 1, 1, 4),
            self._integer(path, table, "buses", 2, 1, len(BUS_NAMES)),
            self._integer(path, table, "vms", vms, 1, MAX_VMS),
            boot_s,
        )

    def _properties(self, path: tuple[str | int, ...], table: Mapping[str, Any]) -> Properties:
        errors = self._errors
        profile = table.get("profile", DEFAULT_PROFILE)
        if profile not in PROFILES:
            errors.add(path, f"`profile` is {shown(profile)}; use one of {', '.join(PROFILES)}", "profile")
            profile = DEFAULT_PROFILE
        properties = defaults(profile)
        dynamic = errors.truth(path, table, "dynamic_quorum", properties.dynamic_quorum)
        witness = properties.dynamic_witness and dynamic
        properties = with_values(properties, {"dynamic_quorum": dynamic, "dynamic_witness": witness})
        for _, sentence in problems(properties):
            errors.add(path, sentence, "dynamic_quorum")
        return properties
