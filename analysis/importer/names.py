"""Chooses the names that an imported lab uses. Every name in the lab file and in the remarks comes from here."""

import unicodedata
from collections import Counter
from enum import Enum
from typing import Final, Literal

from model.cluster.networks import BUS_LETTERS
from model.lab import names as rules
from model.lab.lab import RESERVED_NODE_NAMES

from . import remarks
from .draft import Draft

Kind = Literal[
    "Cluster", "Host", "VM", "Role", "Volume", "Site", "Rack", "Chassis", "Class", "Rule", "Set", "Network", "Switch"
]
_COMPUTERS: Final = ("Cluster", "Host")
_PORTABLE: Final[dict[Kind, rules.NameRule]] = {
    "Cluster": rules.PORTABLE_COMPUTER,
    "Host": rules.PORTABLE_COMPUTER,
    "VM": rules.PORTABLE_OBJECT,
    "Volume": rules.PORTABLE_OBJECT,
    "Switch": rules.PORTABLE_NETWORK,
}
_MAX_LENGTH: Final = 256


class Naming(Enum):
    """How an import treats names."""

    REAL = "keep them, unless no lab file can have them"
    PORTABLE = "change those that a running lab cannot use"
    ANONYMOUS = "replace all of them with numbered ones"


class Names:
    """Maps real names to names that are valid in a lab file and unique within their kind. Case is ignored."""

    def __init__(self, draft: Draft, naming: Naming) -> None:
        self._draft = draft
        self._naming = naming
        self._names: dict[tuple[Kind, str], str] = {}
        self._taken: set[tuple[Kind, str]] = {("Host", name) for name in RESERVED_NODE_NAMES}
        self._counts: Counter[Kind] = Counter()

    @property
    def anonymous(self) -> bool:
        """True if the lab file must contain no real name or path."""
        return self._naming is Naming.ANONYMOUS

    def of(self, kind: Kind, real: str) -> str:
        """Return the lab's name for a real name. An empty name stays empty."""
        key = kind, real.lower()
        if real and key not in self._names:
            self._names[key] = self.new(kind, real)
        return self._names.get(key, "")

    def new(self, kind: Kind, real: str) -> str:
        """Return a name for another object, even if an earlier one has the same real name."""
        self._counts[kind] += 1
        numbered = f"{kind}{self._counts[kind]}"
        name = numbered if self.anonymous else self._fit(kind, real, numbered)
        self._taken.add((kind, name.lower()))
        if name != real and not self.anonymous:
            self._draft.remark(remarks.RENAMED, f"{real} -> {name}")
        return name

    def _fit(self, kind: Kind, real: str, numbered: str) -> str:
        """Return the real name if possible, then a shortened and simplified form of it, and finally `numbered`."""
        if self._is_free(kind, real):
            return real
        plain = real[:_MAX_LENGTH]
        if self._naming is Naming.PORTABLE:
            plain = unicodedata.normalize("NFKD", plain).encode("ascii", "ignore").decode()
        plain = "".join(character if self._is_valid(kind, f"a{character}a") else "-" for character in plain).strip(" -")
        stems = [plain, f"{kind[0]}{plain}"] if plain else []
        for stem in stems:
            for suffix in ("", f"-{self._counts[kind]}"):
                fitting = (stem[:length] + suffix for length in range(len(stem), 0, -1))
                name = next((candidate for candidate in fitting if self._is_valid(kind, candidate)), "")
                if name and self._is_free(kind, name):
                    return name
        while not self._is_free(kind, numbered):
            numbered += "x"
        return numbered

    def _is_free(self, kind: Kind, name: str) -> bool:
        return self._is_valid(kind, name) and (kind, name.lower()) not in self._taken

    def _is_valid(self, kind: Kind, name: str) -> bool:
        pattern, _ = rules.COMPUTER if kind in _COMPUTERS else rules.OBJECT
        if self._naming is Naming.PORTABLE and kind in _PORTABLE:
            pattern, _ = _PORTABLE[kind]
        has_surrogate = any(
            unicodedata.category(character) == "Cs" for character in name
        )  # JSON allows one, but UTF-8 does not
        is_node_id = kind == "Host" and name.isdecimal()
        is_network_letter = kind == "Network" and name.upper() in BUS_LETTERS
        is_ambiguous = is_node_id or is_network_letter
        return bool(pattern.fullmatch(name) and name.strip()) and not has_surrogate and not is_ambiguous
