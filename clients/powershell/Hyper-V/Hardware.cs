// The cmdlets that get, add, change and remove the parts of a VM. The `settings` of their entries in hardware.toml
// drive them.
using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Management.Automation;
using System.Text.Json;
using HvCluster;

namespace Microsoft.HyperV.PowerShell
{
    partial class VMComponentObject
    {
        int changes = Lab.Changes;

        /// <summary>
        /// The field of a VM's row that has each part or kind of device, and the class of its objects.
        /// </summary>
        internal static readonly Dictionary<string, (string Field, Type Type)> Parts = new()
        {
            ["Memory"] = ("memory", typeof(VMMemory)),
            ["Processor"] = ("processor", typeof(VMProcessor)),
            ["Bios"] = ("bios", typeof(VMBios)),
            ["Firmware"] = ("firmware", typeof(VMFirmware)),
            ["Security"] = ("security", typeof(VMSecurity)),
            ["HardDrive"] = ("HardDrives", typeof(HardDiskDrive)),
            ["DvdDrive"] = ("DVDDrives", typeof(DvdDrive)),
            ["NetworkAdapter"] = ("NetworkAdapters", typeof(VMNetworkAdapter)),
            ["ScsiController"] = ("scsi_controllers", typeof(VMScsiController)),
            ["IdeController"] = ("ide_controllers", typeof(VMIdeController)),
            ["IntegrationService"] = ("VMIntegrationService", typeof(VMIntegrationComponent)),
        };

        internal static JsonElement[] Rows(JsonElement machine, string field) =>
            machine.GetProperty(field) switch
            {
                { ValueKind: JsonValueKind.Array } list => list.EnumerateArray().ToArray(),
                { ValueKind: JsonValueKind.Null } => [],
                var one => [one],
            };

        /// <summary>Wraps a drive or an adapter in its own class.</summary>
        internal static VMComponentObject OfDevice(JsonElement row) =>
            (VMComponentObject)Convert(
                row,
                Parts[row.GetProperty("device").GetString().TrimEnd("0123456789".ToCharArray())].Type
            );

        /// <summary>A part shows what this session has changed, as long as its VM has it.</summary>
        protected override JsonElement Latest(JsonElement row)
        {
            string field = Parts.Values.FirstOrDefault(each => each.Type == GetType()).Field;
            if (changes == Lab.Changes || field == null)
                return row;
            changes = Lab.Changes;
            try
            {
                var machines = Lab.Recent(Lab.Query("windows/vms", "as_node", row.GetProperty("ComputerName")));
                return !machines.TryFind(row.GetProperty("VMName").GetString(), out var machine)
                    ? row
                    : Rows(machine, field)
                        .FirstOrDefault(
                            each => each.GetProperty("Id").ValueEquals(row.GetProperty("Id").GetString()),
                            row
                        );
            }
            catch (LabException)
            {
                return row;
            }
        }
    }

    partial class VMBootSource
    {
        public VMComponentObject Device => OfDevice(Row(this).GetProperty("Device"));
    }

    partial class VMDriveController
    {
        public VMComponentObject[] Drives => Rows(Row(this), "Drives").Select(OfDevice).ToArray();
    }
}

namespace Microsoft.HyperV.PowerShell.Commands
{
    /// <summary>
    /// A cmdlet for one part of a VM. Its verb says what it does with the part; most verbs change settings.
    /// </summary>
    public abstract class HardwareCmdlet : VMCmdlet
    {
        string Verb => MyInvocation.MyCommand.Name.Split('-')[0];

        protected override void Run()
        {
            if (IsOn("ManagementOS"))
                EachHost(host => Fetch<VMHost>("vm-host", host)); // a host has no virtual adapters
            else if (Verb == "Get")
                foreach (var (_, part) in Selected())
                    WriteObject(Shown(part));
            else if (Verb == "Add")
                foreach (var machine in Machines.Where(each => ShouldProcess(each.Name)))
                    Work(machine, () => Passed(Changing(machine, () => Add(machine))));
            else
                foreach (var (machine, part) in Selected().Where(each => ShouldProcess(each.Machine.Name)))
                    Work(
                        part,
                        () =>
                            Changing(
                                machine,
                                () =>
                                {
                                    if (Verb == "Remove")
                                        Change(machine, "remove-device", "device", LabObject.Field(part, "device"));
                                    else
                                        Set(machine, part);
                                    return Passed(Shown(part));
                                }
                            )
                    );
        }

        object Changing(VirtualMachine machine, Func<object> change)
        {
            if (Subject != "HardDrive")
                return change();
            object result = null;
            ChangeDisks(machine.Name, () => result = change());
            return result;
        }

        /// <summary>Returns the object that the cmdlet outputs for a part.</summary>
        protected virtual object Shown(LabObject part) => part;

        /// <summary>
        /// Adjusts and checks the changes for a VM, before they are sent. `part` is null for a new device.
        /// </summary>
        protected virtual void Complete(Dictionary<string, object> changes, VirtualMachine machine, LabObject part) { }

        protected List<LabObject> PartsOf(VirtualMachine machine) =>
            Subject == "VM"
                ? [machine]
                : VMComponentObject
                    .Rows(LabObject.Row(machine), VMComponentObject.Parts[Subject].Field)
                    .Select(row => (LabObject)LabObject.Convert(row, VMComponentObject.Parts[Subject].Type))
                    .ToList();

        /// <summary>
        /// Returns the parts that were passed, or those of the given VMs that the other parameters select.
        /// </summary>
        protected List<(VirtualMachine Machine, LabObject Part)> Selected()
        {
            var found = new List<(VirtualMachine, LabObject)>();
            foreach (object given in Items(Given ?? "*"))
            foreach (var machine in Find(given))
            {
                var parts = PartsOf(machine)
                    .FindAll(part =>
                        given is VMComponentObject and not VMDriveController
                            ? LabObject.Field(part, "Id") == ((VMComponentObject)given).Id
                            : IsSelected(part, given as VMDriveController)
                    );
                if (parts.Count == 0 && Subject is ("Firmware" or "Bios"))
                    WriteError(
                        Translate(
                            Invalid(
                                $"A Generation {3 - machine.Generation} virtual machine is required, but '{machine.Name}' is not one."
                            ),
                            machine
                        )
                    );
                else if (
                    parts.Count == 0
                    && (
                        Verb != "Get" || AdapterName is string name && !WildcardPattern.ContainsWildcardCharacters(name)
                    )
                )
                    WriteError(
                        Translate(
                            NotFound(
                                $"No {Subject} of the virtual machine '{machine.Name}' was found with the given criteria."
                            ),
                            machine
                        )
                    );
                found.AddRange(parts.Select(part => (machine, part)));
            }
            return found;
        }

        object AdapterName => Subject == "NetworkAdapter" ? Bound("VMNetworkAdapterName") ?? Bound("Name") : null;

        bool IsSelected(LabObject part, VMDriveController controller) =>
            part switch
            {
                VMNetworkAdapter adapter => Like(adapter.Name, AdapterName)
                    && Like(adapter.IsLegacy, Bound("IsLegacy"))
                    && (Verb != "Remove" || Like(adapter.SwitchName, Bound("SwitchName"))),
                VMDriveController each => Like(each.ControllerNumber, Bound("ControllerNumber")),
                HardDiskDrive or DvdDrive => (
                    controller?.Drives.Any(each => each.Id == LabObject.Field(part, "Id")) ?? true
                )
                    && new[] { "ControllerType", "ControllerNumber", "ControllerLocation" }.All(name =>
                        Like(Property(part, name), Bound(name))
                    ),
                _ => true,
            };

        void Set(VirtualMachine machine, LabObject part)
        {
            var changes = Prepared(machine, part);
            string prefix = Subject == "VM" ? "" : $"{LabObject.Field(part, "device") ?? Subject}.";
            if (changes.Count > 0)
                Change(
                    machine,
                    "set-vm",
                    "settings",
                    changes.ToDictionary(each => prefix + each.Key, each => each.Value)
                );
            if (Bound("NewVMName") is string name)
                Rename(machine, name);
        }

        protected virtual object Add(VirtualMachine machine)
        {
            var before = PartsOf(machine).ConvertAll(each => LabObject.Field(each, "device"));
            Change(machine, "add-device", "kind", Subject, "settings", Prepared(machine, null));
            return PartsOf(machine).Find(each => !before.Contains(LabObject.Field(each, "device")));
        }

        Dictionary<string, object> Prepared(VirtualMachine machine, LabObject part)
        {
            var changes = Changes();
            foreach (var (key, value) in changes.ToList())
                if (key.EndsWith("Path") || key.EndsWith("FileLocation"))
                    changes[key] =
                        value is "" || (Subject == "DvdDrive" && $"{value}"[1..].StartsWith(@":\"))
                            ? value
                            : Full((string)value);
                else if (key == "MacAddress")
                    changes[key] = string.Concat(((string)value).Where(char.IsLetterOrDigit));
            if (part == null && Items(Given).FirstOrDefault() is VMDriveController controller)
                (changes["ControllerType"], changes["ControllerNumber"]) = (
                    controller is VMScsiController ? "SCSI" : "IDE",
                    controller.ControllerNumber
                );
            if (changes.GetValueOrDefault("Path") is string { Length: > 0 } path && !IsOn("AllowUnverifiedPaths"))
            {
                Verify(path, machine);
                bool isFirst =
                    part == null ? machine.HardDrives.Length == 0 : LabObject.Field(part, "device") == "HardDrive0";
                if (Subject == "HardDrive" && isFirst)
                    changes["Path"] = BootDisk(path, machine.ComputerName) ?? path;
            }
            Complete(changes, machine, part);
            return changes;
        }

        void Verify(string path, VirtualMachine machine)
        {
            if (Subject == "HardDrive")
            {
                if (!OpenDisk(path, machine.ComputerName).IsVhdx && machine.Generation == 2)
                    throw Invalid("A generation 2 virtual machine needs a disk in the VHDX format.");
                LabFiles.Store(Local(path, machine.ComputerName));
            }
            else if (
                !FileSystems.IsAvailable(path, machine.ComputerName) || !File.Exists(Local(path, machine.ComputerName))
            )
                Gaps.Report("missing-iso", path);
        }

        protected void Change(VirtualMachine machine, string operation, params object[] body) =>
            Post(operation, [operation == "set-vm" ? "name" : "vm", machine.Name, .. body]);
    }

    partial class SetVM
    {
        protected override void Complete(Dictionary<string, object> changes, VirtualMachine machine, LabObject part)
        {
            if (DynamicMemory && StaticMemory)
                throw Invalid("Specify either -DynamicMemory or -StaticMemory.");
        }
    }

    partial class SetVMFirmware
    {
        protected override void Complete(Dictionary<string, object> changes, VirtualMachine machine, LabObject part)
        {
            string IdOf(VMComponentObject entry) =>
                entry.VMId == machine.Id && LabObject.Field(entry, "device") is string id
                    ? id
                    : throw Invalid($"'{entry}' is not a drive or a network adapter of '{machine.Name}'.");
            if (BootOrder == null && FirstBootDevice == null)
                return;
            var first = FirstBootDevice == null ? Array.Empty<string>() : [IdOf(FirstBootDevice)];
            changes["BootOrder"] = first.Union((BootOrder ?? ((VMFirmware)part).BootOrder).Select(IdOf)).ToArray();
        }
    }

    partial class EnableVMTPM
    {
        protected override void Complete(Dictionary<string, object> changes, VirtualMachine machine, LabObject part)
        {
            if (LabObject.Field(part, "HasKeyProtector") != "True")
                throw Invalid(
                    $"The TPM of '{machine.Name}' needs a key protector. Run Set-VMKeyProtector -NewLocalKeyProtector first."
                );
        }
    }

    partial class ConnectVMNetworkAdapter
    {
        protected override void Complete(Dictionary<string, object> changes, VirtualMachine machine, LabObject part) =>
            changes["SwitchName"] = SwitchName ?? VMSwitch.Name;
    }

    /// <summary>A cmdlet for the VLAN settings of network adapters.</summary>
    public abstract class VlanCmdlet : HardwareCmdlet
    {
        protected override object Shown(LabObject part) => ((VMNetworkAdapter)part).VlanSetting;

        protected override void Complete(Dictionary<string, object> changes, VirtualMachine machine, LabObject part)
        {
            changes.TryAdd(
                "OperationMode",
                changes.ContainsKey("AccessVlanId") ? "Access"
                    : changes.ContainsKey("NativeVlanId") ? "Trunk"
                    : "Untagged"
            );
            string mode = (string)changes["OperationMode"];
            if (
                changes.ContainsKey("AccessVlanId") != (mode == "Access")
                || new[] { "NativeVlanId", "AllowedVlanIdList" }.Any(key =>
                    changes.ContainsKey(key) != (mode == "Trunk")
                )
            )
                throw Invalid(
                    "Specify -Untagged, or -Access with -VlanId, or -Trunk with -NativeVlanId and -AllowedVlanIdList."
                );
            if (changes.GetValueOrDefault("AccessVlanId") is 0)
                changes["OperationMode"] = "Untagged";
            changes["AllowedVlanIdList"] = ((string)changes.GetValueOrDefault("AllowedVlanIdList", "")).Replace(
                " ",
                ""
            );
            changes.TryAdd("AccessVlanId", 0);
            changes.TryAdd("NativeVlanId", 0);
        }
    }

    partial class AddVMScsiController
    {
        protected override object Add(VirtualMachine machine)
        {
            Change(machine, "set-vm", "settings", Lab.Body("ScsiControllerCount", PartsOf(machine).Count + 1));
            return PartsOf(machine)[^1];
        }
    }
}
