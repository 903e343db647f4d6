"""The parts of the definition of an operation or fault, and its conversion to and from plain values.

A field is `Annotated` with its description, and optionally with a `Ref`, a `Cli` and a `Between`. Its type is `str`,
`int`, `bool` or a `Literal`, each with or without None; `tuple[str, ...]`; a `Mapping` of settings; or, in a fault,
`float`.

The docstring is the operation's public description. Its `Raises:` section lists names of `model.errors.Exit`.
"""

import inspect
import json
import re
import shlex
import typing
from collections.abc import Mapping
from enum import Enum, auto
from functools import cache
from types import NoneType, UnionType
from typing import Annotated, Any, ClassVar, Final, Literal, Self, TypeAlias, get_args, get_origin

import msgspec

from model.errors import Exit, Failure
from model.formats.suggestions import suggest
from model.formats.toml_writer import format_value
from model.values import Value

MAX_NAME: Final = 256
"""The most characters in a field that has a `Ref`."""
MAX_TEXT: Final = 1024
MAX_ITEMS: Final = 8000
MAX_NUMBER: Final = 2**63 - 1


class Ref(Enum):
    """What the text in a field refers to. The leader resolves it, the shell completes it, and campaigns draw it."""

    NODE = auto()
    GROUP = auto()
    ANY_GROUP = auto()
    """A group, which may be a core group."""
    VM = auto()
    RESOURCE = auto()
    ANY_RESOURCE = auto()
    """A resource, which may be a core resource or a disk in Available Storage."""
    GROUP_OR_RESOURCE = auto()
    VOLUME = auto()
    NETWORK = auto()
    """A VM network."""
    CLUSTER_NETWORK = auto()
    RULE = auto()
    GROUP_SET = auto()
    NEW = auto()
    """The name of an object that the operation may create."""
    CHECKPOINT = auto()
    DISK = auto()
    """A LUN, a volume or a path on it, or `new`."""
    VHD = auto()
    """A virtual disk that exists."""
    VM_OR_VHD = auto()
    SIZE = auto()
    DEVICE = auto()
    """The id of a device of a VM."""
    FAULT_DOMAIN = auto()
    """A site, rack or chassis, which need not exist."""
    # Only faults use the rest.
    PROCESS = auto()
    PROCESS_OR_DOMAIN = auto()
    NODE_OR_DOMAIN = auto()
    LINK = auto()
    LUN = auto()
    PATH = auto()
    GUESTS = auto()
    """A VM, or a word that stands for several."""


class Between(Value):
    """The inclusive range of a number."""

    minimum: float
    maximum: float

    def __str__(self) -> str:
        return f"from {self.minimum:g} to {self.maximum:.10g}"


class Cli(Value):
    """A field's spelling on the command line: its option, or none for an argument.

    By default a required field is an argument, and any other is an option with the field's name. The option for a
    `bool` reverses its default; if that is True, `help` describes the option.
    """

    option: str = ""
    metavar: str | None = None
    help: str = ""


SET: Final = Cli("--set", "KEY=VALUE")
"""The option for settings that may be left out."""
MEASURED: Final = object()
"""Marks a field that the lab fills in from the array or from a file. It is not offered to users."""


class Spec(Value):
    """The rest of the definition of an operation, or of a fault that has a command.

    Attributes:
        tag: The heading under which the API reference lists the operation.
        command: Its `hvc` command, such as "set node".
        example: The fields of an example, which is valid in the lab `clients/python/examples/lab.toml`.
        usage: Examples for `hvc COMMAND --help`. By default, `example` is shown.
        lasts: The operation continues after it has started, so callers may choose how long to wait.
        receiver: The field that names the node to execute the operation, if the leader does not.
        flags: The options that select this operation, if several share the command.
        step_only: The fields that a scenario step has, but the command and the API do not.
        on_bare_hosts: The operation needs no cluster. Bare hosts refuse all others.
        internal: Only `hvc up` sends the operation. It is not in `OPERATIONS`, so nothing offers it to users.
    """

    tag: Literal["process", "node", "group", "resource", "volume", "cluster"]
    command: str
    example: Mapping[str, Any]
    usage: tuple[str, ...] = ()
    lasts: bool = False
    receiver: str = ""
    flags: tuple[str, ...] = ()
    step_only: tuple[str, ...] = ()
    on_bare_hosts: bool = False
    internal: bool = False


class Field(Value):
    """A field of an operation or fault. `type` is str, int, float, bool, tuple or dict, and `hint` is the full type."""

    name: str
    hint: Any
    type: type
    choices: tuple[Any, ...]
    nullable: bool
    default: Any
    description: str
    ref: Ref | None
    cli: Cli | None
    measured: bool
    between: Between | None

    @property
    def required(self) -> bool:
        """Whether the field has no default."""
        return self.default is msgspec.NODEFAULT

    @property
    def option(self) -> str:
        """The field's option on the command line, or "" if it is an argument."""
        if self.cli is not None:
            return self.cli.option
        return "" if self.required else f"--{self.name.replace('_', '-')}"

    def words(self, value: Any) -> list[str]:
        """Return the words of a command line that give the field a value other than its default."""
        if isinstance(value, Mapping):
            value = tuple(f"{key}={_setting_text(content)}" for key, content in value.items())
        if isinstance(value, bool) and ("/" in self.option or not self.nullable):
            return [self.option.split("/")[0 if value else -1]]
        items = value if isinstance(value, tuple) else (str(value).lower() if isinstance(value, bool) else str(value),)
        return [word for item in items for word in ((self.option, item) if self.option else (item,))]

    def problem(self, value: Any) -> str:
        """Return what the field must be if `value` is not valid, or else ""."""
        if value is None and self.nullable:
            return ""
        has_type = type(value) is self.type or (self.type is float and type(value) is int)
        if not has_type or (self.choices and value not in self.choices):
            return f"one of {', '.join(map(str, self.choices))}" if self.choices else _EXPECTED[self.type]
        if self.between is not None and not self.between.minimum <= value <= self.between.maximum:
            return f"{_EXPECTED[self.type]} {self.between}"
        if isinstance(value, int | float):
            return "" if abs(value) <= MAX_NUMBER else "a smaller number"
        items: Any = (value,) if isinstance(value, str) else value
        limit = MAX_TEXT if self.ref is None else MAX_NAME
        if len(items) > MAX_ITEMS or not all(isinstance(item, str) for item in items):
            return f"a list of at most {MAX_ITEMS} strings"
        if any(len(item) > limit or _SURROGATE.search(item) for item in items):
            return f"text of at most {limit} characters"
        return ""


def _setting_text(value: Any) -> str:
    if isinstance(value, Mapping):
        return format_value(value)
    return ",".join(map(str, value)) if isinstance(value, list) else str(value)


_EXPECTED: Final = {
    str: "a string",
    int: "an integer",
    float: "a number",
    bool: "true or false",
    tuple: "a list",
    dict: "a table",
}
_SURROGATE: Final = re.compile("[\ud800-\udfff]")


class ActionValue(Value):
    """What operations and faults share: described fields, their checks, and their spelling in a command."""

    NAME: ClassVar[str]
    """In lower case, with hyphens. That of an operation is the name of its class."""
    SPEC: ClassVar[Spec]

    @classmethod
    @cache
    def fields(cls) -> tuple[Field, ...]:
        """Return the fields in the order of their definition."""
        return tuple(_field(field.name, field.type, _default(field)) for field in msgspec.structs.fields(cls))

    @classmethod
    def offered_fields(cls) -> list[Field]:
        """Return the fields of the command and of the API route."""
        return [field for field in cls.fields() if not field.measured and field.name not in cls.SPEC.step_only]

    @classmethod
    def description(cls) -> str:
        """Return the docstring without its indentation."""
        return inspect.cleandoc(cls.__doc__ or "")

    @classmethod
    def from_values(cls, values: Mapping[str, Any]) -> Self:
        """Return the operation with these JSON or TOML values. Raises Failure USAGE if it is not valid."""
        known = {field.name: field for field in cls.fields()}
        for name in values.keys() - known.keys():
            raise usage(f"{cls.NAME} has no field {name!r}", suggest(name, known) or f"use {', '.join(known)}")
        for field in known.values():
            if field.required and field.name not in values:
                raise usage(f"{cls.NAME} needs the field {field.name!r}", field.description)
        operation = cls(**{name: tuple(value) if isinstance(value, list) else value for name, value in values.items()})
        operation.check()
        return operation

    def values(self) -> dict[str, Any]:
        """Return the fields that differ from their defaults."""
        found = ((field, getattr(self, field.name)) for field in self.fields())
        return {field.name: value for field, value in found if value != field.default}

    def arguments(self) -> list[str]:
        """Return the words that follow `SPEC.command` to perform this operation."""
        values = self.values()
        given = (field for field in self.fields() if field.name in values and not field.measured)
        return [*(word for field in given for word in field.words(values[field.name])), *self.SPEC.flags]

    def command_line(self) -> str:
        """Return the `hvc` command that performs this operation."""
        return shlex.join(("hvc", *self.SPEC.command.split(), *self.arguments()))

    def check(self) -> None:
        """Raise Failure USAGE if the operation is invalid in any cluster."""
        for field in self.fields():
            if expected := field.problem(getattr(self, field.name)):
                raise usage(f"{field.name} must be {expected}")
            if field.type is dict and not _is_json(getattr(self, field.name)):
                raise usage(f"{field.name} may hold only text, numbers, true, false and lists")
        self._check_combination()

    def _check_combination(self) -> None:
        """Raise Failure USAGE for values that have the right types, but are not allowed."""


OPERATIONS: Final[dict[str, type[Operation]]] = {}
"""Every operation that users can perform, by `NAME`."""
ALL_OPERATIONS: Final[dict[str, type[Operation]]] = {}
"""Every operation that a node accepts, including the internal ones."""


class Operation(ActionValue):
    """The base of all operations. A subclass sets `SPEC`."""

    def __init_subclass__(cls) -> None:
        cls.NAME = re.sub(r"(?<=.)(?=[A-Z])", "-", cls.__name__).lower()
        ALL_OPERATIONS[cls.NAME] = cls
        if not cls.SPEC.internal:
            OPERATIONS[cls.NAME] = cls


def usage(text: str, remedy: str = "") -> Failure:
    """Return the failure for an invalid operation."""
    return Failure(Exit.USAGE, text, remedy)


def _is_json(value: object) -> bool:
    try:
        return not _SURROGATE.search(json.dumps(value, ensure_ascii=False))
    except TypeError, ValueError, RecursionError:
        return False


def _default(field: msgspec.structs.FieldInfo) -> Any:
    return field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()


def _field(name: str, annotated: Any, default: Any) -> Field:
    hint, *notes = get_args(annotated)
    arms = get_args(hint) if get_origin(hint) in (typing.Union, UnionType) else (hint,)
    (plain,) = (arm for arm in arms if arm is not NoneType)
    choices = get_args(plain) if get_origin(plain) is Literal else ()
    kind = type(choices[0]) if choices else get_origin(plain) or plain
    noted = {type(note): note for note in notes}  # a later note overrides that of an alias
    return Field(
        name=name,
        hint=hint,
        type=dict if kind is Mapping else kind,
        choices=choices,
        nullable=NoneType in arms,
        default=default,
        description=noted[str],
        ref=noted.get(Ref),
        cli=noted.get(Cli),
        measured=MEASURED in notes,
        between=noted.get(Between),
    )


UNKNOWN_OUTCOME: Final = frozenset({"timeout", "interrupted", "restarted"})
"""The codes of the replies after which an operation may have taken effect, and may be sent again with the same id."""

NodeName: TypeAlias = Annotated[str, Ref.NODE, "A node's name (case-insensitive) or id."]
VmName: TypeAlias = Annotated[str, Ref.VM, "A VM's name (case-insensitive)."]
GroupName: TypeAlias = Annotated[str, Ref.GROUP, "The name of a VM or another group (case-insensitive)."]
VolumeName: TypeAlias = Annotated[str, Ref.VOLUME, "The name of a Cluster Shared Volume (case-insensitive)."]
