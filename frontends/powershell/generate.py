"""Generates the repetitive parts of a PowerShell module from its tables: C#, the manifest, default columns and help."""

import json
import re
from collections.abc import Iterator
from html import escape
from typing import Any, Final

from . import differences, parameters, reference
from .parameters import description, strings
from .table import Module, Support, settings

_USINGS: Final = """#pragma warning disable CS0108 // a parameter may have the name of a member of the base class
using System;
using System.Collections;
using System.Collections.Generic;
using System.Collections.ObjectModel;
using System.Collections.Specialized;
using System.Management.Automation;
using HvCluster;
"""
_MAML: Final = "http://schemas.microsoft.com/maml"


def files(module: Module) -> dict[str, str]:
    """Map the name of each generated file to its text."""
    return (_shared_files() if module.name == "HvCluster" else {}) | {
        "Generated.cs": "\n".join(_code(module)),
        f"{module.name}.psd1": _manifest(module),
        f"{module.name}.format.ps1xml": _formats(module),
        f"en-US/{module.name}.dll-Help.xml": _help(module),
    }


def _shared_files() -> dict[str, str]:
    """Return the files from which the shared base learns what to report."""
    names = "".join(f"{kind} {name}\n" for kind, name in differences.windows_names())
    cases = "".join(f'"{name}" => {json.dumps(text)},\n' for name, text in differences.texts().items())
    # The API may be of a later version, which knows more differences.
    method = f'public static string Text(string id) => id switch {{\n{cases}_ => "differs from Windows Server" }};'
    code = f"namespace HvCluster;\nstatic class Differences {{ {method} }}"
    return {"names.txt": names, "Differences.Generated.cs": code}


def _code(module: Module) -> Iterator[str]:
    namespace = module.table["namespace"]
    enums = {name: name.rpartition(".") for name in module.enums()}
    yield _USINGS + "".join(f"using {other};\n" for other, _, _ in enums.values() if other)
    for name, members in module.enums().items():
        flags = "[Flags] " if "flags" in members.split() else ""
        other, _, short = enums[name]
        yield f"namespace {other or namespace} {{"
        yield f"{flags}public enum {short} {{ {', '.join(members.strip().removeprefix('flags ').split())} }} }}"
    yield f"namespace {namespace} {{"
    for name, entry in module.section("types").items():
        yield from _type(name, entry, module.missing_properties(name))
    yield f"}}\nnamespace {module.table.get('command_namespace', namespace)} {{ using {namespace};"
    known = parameters.known_types(module)
    for name in module.section("cmdlets"):
        yield from _cmdlet(module, name, known)
    for name, reason in module.not_emulated().items():
        yield f"{_attribute(module, name)} public class {_class(name)} : NotEmulatedCmdlet {{"
        yield f"protected override string WhyNotEmulated => {json.dumps(reason or None)};"
        yield from parameters.properties(module, name, known)
        yield "}"
    yield "}"


def _class(cmdlet: str) -> str:
    return f"{cmdlet.replace('-', '')}Command"


def _type(name: str, entry: dict[str, Any], missing: list[str]) -> Iterator[str]:
    yield f"public partial class {name} : {entry.get('base', 'LabObject')} {{"
    if "route" in entry:
        yield f'protected override string Route => "{entry["route"]}";'
    for spec in entry.get("properties", "").split():
        names, _, kind = spec.rstrip("!").partition(":")
        member, _, field = names.partition("=")
        setter = f'set => Write("{member}", value);' if spec.endswith("!") else ""
        yield f'public {kind or "string"} {member} {{ get => Read<{kind or "string"}>("{field or member}"); {setter} }}'
    for member, kind, value in (re.split("[:=]", spec, maxsplit=2) for spec in entry.get("fixed", "").split()):
        yield f"public {kind} {member} => {value};"
    for member in missing:
        yield f'public object {member} {{ get => Missing("{member}"); set => throw NotEmulated("{member}"); }}'
    yield "}"


def _attribute(module: Module, name: str) -> str:
    signature, options = module.signature(name), [strings(name.split("-", 1))]
    if signature.default_set:
        options.append(f"DefaultParameterSetName = {json.dumps(signature.default_set)}")
    if signature.confirm:
        options.append(f"SupportsShouldProcess = true, ConfirmImpact = ConfirmImpact.{signature.confirm}")
    return f"[Cmdlet({', '.join(options)})]"


def _cmdlet(module: Module, name: str, known: set[str]) -> Iterator[str]:
    entry = module.table["cmdlets"][name]
    yield _attribute(module, name)
    if "aliases" in entry:
        yield f"[Alias({strings(entry['aliases'].split())})]"
    for output in entry.get("output", "").split():
        yield f"[OutputType(typeof({output}))]"
    base = entry.get("base", module.table.get("base", "LabCmdlet"))
    yield f"public partial class {entry.get('class', _class(name))} : {base} {{"
    yield from parameters.properties(module, name, known)
    found = module.parameters(name)
    for method, support in (("WhyNotEmulated", Support.REFUSED), ("WhyIgnored", Support.IGNORED)):
        if cases := [
            f'"{key}" => {json.dumps(parameter.help)}, '
            for key, parameter in found.items()
            if parameter.support is support
        ]:
            yield f"protected override string {method}(string name) => name switch {{ {''.join(cases)}_ => null }};"
    if "settings" in entry:
        pairs = ", ".join(f"({strings(pair)})" for pair in settings(entry))
        yield f"protected override string Subject => {strings(entry['settings'].split(':')[:1])};"
        yield f"protected override (string Parameter, string Key)[] Settings => [{pairs}];"
    if machines := module.machine_parameters(name):
        yield f"protected override string[] MachineParameters => new[] {{ {strings(machines)} }};"
    yield "}"


def _manifest(module: Module) -> str:
    def array(values: list[str]) -> str:
        return f"@({', '.join(repr(value) for value in values)})"

    cmdlets = {name: entry for name, entry in module.section("cmdlets").items() if not entry.get("replaces_builtin")}
    scripts = sorted(file.name for file in module.folder.glob("*.psm1"))
    has_columns = any("columns" in entry for entry in module.section("types").values())
    return f"""@{{
    RootModule = '{module.name}.dll'
    ModuleVersion = '2.0.0.0'
    Description = '{module.table["description"].replace("'", "''")}'
    RequiredAssemblies = {array([f"../{name}/{name}.dll" for name in module.table.get("uses", [])])}
    NestedModules = {array(scripts)}
    FormatsToProcess = {array([f"{module.name}.format.ps1xml"] if has_columns else [])}
    CmdletsToExport = {array([*cmdlets, *module.not_emulated()])}
    FunctionsToExport = {array(module.table.get("functions", "").split())}
    AliasesToExport = {array([alias for entry in cmdlets.values() for alias in entry.get("aliases", "").split()])}
}}
"""


def _formats(module: Module) -> str:
    types = module.section("types")
    bases = {entry.get("base") for entry in types.values()}
    views = []
    for name, entry in types.items():
        controls = {}
        lacks_properties = any(module.missing_properties(kind) for kind in (name, entry.get("base")) if kind in types)
        if "columns" in entry:
            controls[name] = _table_control(entry["columns"])
        elif name not in bases and module.properties(name) and lacks_properties:
            # The default view would read the missing properties.
            items = "".join(f"<ListItem>{_cell(member)}</ListItem>" for member in module.properties(name))
            entries = f"<ListEntries><ListEntry><ListItems>{items}</ListItems></ListEntry></ListEntries>"
            controls[name] = f"<ListControl>{entries}</ListControl>"
        controls |= {view: _table_control(columns) for view, columns in entry.get("views", {}).items()}
        kind = f"{module.table['namespace']}.{name}"
        selector = f"<TypeName>{kind}</TypeName><TypeName>Deserialized.{kind}</TypeName>"
        for view, control in controls.items():
            views.append(f"<View><Name>{view}</Name><ViewSelectedBy>{selector}</ViewSelectedBy>{control}</View>")
    return f"<Configuration><ViewDefinitions>{''.join(views)}</ViewDefinitions></Configuration>"


def _table_control(spec: str) -> str:
    columns = [column.split("=", 1) for column in spec.split()]
    headers = "".join(f"<TableColumnHeader><Label>{column[0]}</Label></TableColumnHeader>" for column in columns)
    items = "".join(f"<TableColumnItem>{_cell(column[-1])}</TableColumnItem>" for column in columns)
    return (
        f"<TableControl><TableHeaders>{headers}</TableHeaders><TableRowEntries><TableRowEntry>"
        f"<TableColumnItems>{items}</TableColumnItems></TableRowEntry></TableRowEntries></TableControl>"
    )


def _cell(source: str) -> str:
    """Return a column's source: a script if it uses `$_`, and a property otherwise."""
    return (
        f"<ScriptBlock>{escape(source)}</ScriptBlock>" if "$_" in source else f"<PropertyName>{source}</PropertyName>"
    )


def _help(module: Module) -> str:
    commands = [
        _command_help(name, entry["synopsis"], _usage(module, name), entry.get("output", ""))
        for name, entry in module.section("cmdlets").items()
    ]
    commands += [
        _command_help(name, f"Not emulated: {why}." if why else "Not emulated.", "", "")
        for name, why in module.not_emulated().items()
    ]
    return (
        f'<helpItems schema="maml" xmlns="http://msh" xmlns:maml="{_MAML}/2004/10" '
        f'xmlns:command="{_MAML}/dev/command/2004/10" xmlns:dev="{_MAML}/dev/2004/10">{"".join(commands)}</helpItems>'
    )


def _usage(module: Module, name: str) -> str:
    """Return the help's syntax, with what is accepted in each parameter set, and its list of all parameters."""
    found, items = list(module.parameters(name).values()), []
    for each_set in module.signature(name).sets or [reference.ALL_SETS]:
        members = [
            (parameter, parameter.real.sets.get(each_set, parameter.real.sets.get(reference.ALL_SETS)))
            for parameter in found
        ]
        members = [(parameter, flags) for parameter, flags in members if flags is not None]
        if not any(
            parameter.support is Support.REFUSED and "mandatory" in (flags or ()) for parameter, flags in members
        ):
            members.sort(key=lambda member: next((flag for flag in member[1] or () if flag[0] == "@"), "named"))
            accepted = [
                parameters.help_of(parameter, each_set)
                for parameter, _ in members
                if parameter.support is not Support.REFUSED
            ]
            items.append(f"<command:syntaxItem><maml:name>{name}</maml:name>{''.join(accepted)}</command:syntaxItem>")
    return (
        f"<command:syntax>{''.join(items)}</command:syntax>"
        f"<command:parameters>{''.join(map(parameters.help_of, found))}</command:parameters>"
    )


def _command_help(name: str, synopsis: str, usage: str, output: str) -> str:
    verb, noun = name.split("-", 1)
    return (
        f"<command:command><command:details><command:name>{name}</command:name><command:verb>{verb}</command:verb>"
        f"<command:noun>{noun}</command:noun>{description(synopsis)}</command:details>{description(synopsis)}{usage}"
        f"<command:returnValues><command:returnValue><dev:type><maml:name>{output or 'None'}</maml:name></dev:type>"
        "</command:returnValue></command:returnValues></command:command>"
    )
