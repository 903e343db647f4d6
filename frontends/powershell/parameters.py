"""Generates the C# properties and the help of a cmdlet's parameters."""

import json
from collections.abc import Iterable, Iterator
from html import escape
from typing import Final

from .reference import ALL_SETS
from .table import Module, Parameter, Support

_BINDINGS: Final = {
    "mandatory": "Mandatory",
    "pipeline": "ValueFromPipeline",
    "by-name": "ValueFromPipelineByPropertyName",
    "remaining": "ValueFromRemainingArguments",
}
_CHECKS: Final = {
    "not-empty": "ValidateNotNullOrEmpty",
    "not-null": "ValidateNotNull",
    "may-be-empty": "AllowEmptyCollection, AllowEmptyString",
    "may-be-null": "AllowNull",
}
_PLAIN_TYPES: Final = (
    "bool byte char double int long object short string switch uint ulong ushort "
    "DateTime Guid Hashtable PSCredential PSObject TimeSpan Uri Version"
)
STAND_INS: Final = {"StringCollection": "string[]", "CimSession": "PSObject", "CimSession[]": "PSObject[]"}
"""The types that parameters have here in place of the real ones."""
_OPAQUE: Final = "Opaque"


def strings(values: Iterable[str]) -> str:
    """Return C# strings, separated by commas."""
    return ", ".join(json.dumps(value) for value in values)


def known_types(module: Module) -> set[str]:
    """Return the types that a module's parameters can have as in Windows."""
    return {*_PLAIN_TYPES.split(), *module.section("types"), *(name.rpartition(".")[2] for name in module.enums())}


def properties(module: Module, cmdlet: str, known: set[str]) -> Iterator[str]:
    """Yield a C# property for each parameter. `known` is the result of `known_types`."""
    declared = [(_type(parameter, known), parameter) for parameter in module.parameters(cmdlet).values()]
    # Of several parameters at one position, PowerShell binds the first that fits, and anything fits an object.
    for kind, parameter in sorted(declared, key=lambda declaration: declaration[0].startswith(("object", "PSObject"))):
        attributes = ", ".join(_attributes(parameter, kind))
        noun = parameter.real.name
        if noun == "InputObject" and "Partition" in module.parameters(cmdlet):  # or both would take a piped partition
            noun = cmdlet.partition("-")[2]
        if kind.startswith("PSObject") and f"MSFT_{noun}" in known:  # such as -Disk, which takes only disks
            attributes += f', PSTypeName("Microsoft.Management.Infrastructure.CimInstance#MSFT_{noun}")'
        kind = "SwitchParameter" if kind == "switch" else kind
        accessors = ";" if parameter.support is Support.REFUSED else " { get; set; }"  # a field compiles faster
        yield f"[{attributes}] public {kind} {parameter.real.name}{accessors}"


def _type(parameter: Parameter, known: set[str]) -> str:
    kind = parameter.type or STAND_INS.get(parameter.real.type, parameter.real.type)
    item = kind.removesuffix("[]")
    if parameter.type or item in known:
        return kind
    return kind.replace(item, "string" if parameter.real.values("values") else _OPAQUE)


def _attributes(parameter: Parameter, kind: str) -> Iterator[str]:
    real = parameter.real
    for name, flags in real.sets.items():
        options = [] if name == ALL_SETS else [f"ParameterSetName = {json.dumps(name)}"]
        # Everything converts to Opaque, so it would take the input of other parameters.
        kept = [flag for flag in flags if flag != "pipeline" or not kind.startswith(_OPAQUE)]
        options += [f"Position = {flag[1:]}" if flag[0] == "@" else f"{_BINDINGS[flag]} = true" for flag in kept]
        yield f"Parameter({', '.join(options)})"
    yield from (_CHECKS[flag] for flag in real.flags if flag in _CHECKS)
    if aliases := real.values("alias"):
        yield f"Alias({strings(aliases)})"
    if limits := real.values("range"):
        yield f"ValidateRange({', '.join(limits)})"
    if values := real.values("values"):
        enum_as_text = kind.startswith("string") and not real.type.startswith("string")
        pattern = f"^([0-9]+|{'|'.join(values)})$"
        yield f"ValidatePattern({json.dumps(pattern)})" if enum_as_text else f"ValidateSet({strings(values)})"
    if kind == "PSCredential":
        yield "Credential"
    if kind.startswith("PSObject") and real.type.startswith(("CimInstance", "CimSession")):
        yield f"CimInstances({json.dumps(real.type.startswith('CimInstance'))})"


def description(text: str) -> str:
    """Return a paragraph of help."""
    return f"<maml:description><maml:para>{escape(text)}</maml:para></maml:description>"


def help_of(parameter: Parameter, parameter_set: str | None = None) -> str:
    """Return the help of a parameter, as it is in one parameter set or else in its first."""
    real = parameter.real
    flags = real.sets.get(parameter_set or "", next(iter(real.sets.values())))
    text = {
        Support.EMULATED: parameter.help,
        Support.IMPLIED: f"Changes nothing: {parameter.help}.",
        Support.IGNORED: f"Ignored, with a warning: {parameter.help}.",
        Support.REFUSED: f"Not emulated: {parameter.help}." if parameter.help else "Not emulated.",
    }[parameter.support]
    position = next((flag[1:] for flag in flags if flag[0] == "@"), "named")
    kind = escape(real.type.rstrip("?"))
    value = "" if kind == "switch" else f'<command:parameterValue required="true">{kind}</command:parameterValue>'
    return (
        f'<command:parameter required="{json.dumps("mandatory" in flags)}" '
        f'pipelineInput="{"pipeline" in flags or "by-name" in flags}" position="{position}" '
        f'aliases="{",".join(real.values("alias")) or "none"}">'
        f"<maml:name>{real.name}</maml:name>{description(text)}{value}</command:parameter>"
    )
