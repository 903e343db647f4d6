using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Management.Automation;
using HvCluster;

namespace Microsoft.HyperV.PowerShell
{
    /// <summary>The exception of this module's errors.</summary>
    public class VirtualizationException(string message) : Exception(message);

    partial class VirtualMachine
    {
        protected override bool KeepsLastValues => true;
        protected override bool FollowsId => true;
    }

    /// <summary>The job of a cmdlet with -AsJob. The cmdlet does the work before it returns the job.</summary>
    public sealed class VMJob(string command) : Job(command)
    {
        public override bool HasMoreData => Output.Count + Error.Count > 0;
        public override string Location => Lab.Node;
        public override string StatusMessage => "";

        public override void StopJob() { }

        internal void Finish() => SetJobState(Error.Count == 0 ? JobState.Completed : JobState.Failed);
    }
}

namespace Microsoft.HyperV.PowerShell.Commands
{
    /// <summary>
    /// The base of this module's cmdlets: which VMs they act on, and how they report results and errors.
    /// </summary>
    public abstract partial class VMCmdlet : HostCmdlet
    {
        static readonly string[] Targets =
        {
            "VM",
            "VMName",
            "VMSnapshot",
            "VMMemory",
            "VMProcessor",
            "VMFirmware",
            "VMBios",
            "VMHardDiskDrive",
            "VMDvdDrive",
            "VMDriveController",
            "VMNetworkAdapter",
            "VMIntegrationService",
        };

        /// <summary>
        /// The part of a VM that the cmdlet is for, such as Memory. Generated from `settings` in the table.
        /// </summary>
        protected virtual string Subject => "";

        /// <summary>
        /// The key that each parameter sets, with ":VALUE" if the value is fixed. Generated from `settings`.
        /// </summary>
        protected virtual (string Parameter, string Key)[] Settings => [];

        /// <summary>
        /// The VMs, names or parts of VMs that the cmdlet was given, or null. -Name counts if the noun is VM.
        /// </summary>
        protected object Given =>
            Targets.Select(Bound).FirstOrDefault(each => each != null) ?? (
                MyInvocation.MyCommand.Name.Split('-')[1] is "VM" or "VMStorage" ? Bound("Name") : null
            );

        protected IEnumerable<VirtualMachine> Machines => Find(Given ?? throw Invalid("Specify a virtual machine."));

        protected object Bound(string parameter) => MyInvocation.BoundParameters.GetValueOrDefault(parameter);

        protected bool IsOn(string parameter) => Bound(parameter) is SwitchParameter { IsPresent: true };

        protected static LabException Invalid(string message) =>
            new(message, "InvalidParameter", ErrorCategory.InvalidArgument);

        protected static LabException WrongState(VirtualMachine machine) =>
            new(
                $"The operation cannot be performed while the virtual machine is in its current state. '{machine.Name}' is {machine.State}.",
                "InvalidState",
                ErrorCategory.InvalidOperation
            );

        /// <summary>Returns the value of each setting that the given parameters stand for in `Settings`.</summary>
        protected Dictionary<string, object> Changes()
        {
            var changes = new Dictionary<string, object>();
            foreach (var (parameter, setting) in Settings)
            {
                string[] key = setting.Split(':');
                if (key.Length > 1 && (parameter == "" || IsOn(parameter)))
                    changes[key[0]] = bool.TryParse(key[1], out bool flag) ? flag : key[1];
                else if (key.Length == 1 && Has(parameter))
                    changes[key[0]] = Bound(parameter) switch
                    {
                        null => "",
                        Enum member => $"{member}",
                        SwitchParameter on => on.IsPresent,
                        Array members => members.Cast<object>().Select(each => $"{each}").ToArray(),
                        var other => other,
                    };
            }
            return changes;
        }

        /// <summary>Outputs what `work` returns or reports its error, in a job if -AsJob is given.</summary>
        protected void Work(object target, Func<object> work)
        {
            object Result()
            {
                try
                {
                    return work();
                }
                catch (Exception error) when (error is IOException or UnauthorizedAccessException)
                {
                    throw new LabException(error.Message, "OperationFailed");
                }
            }
            if (!IsOn("AsJob"))
            {
                Try(
                    target,
                    () =>
                    {
                        if (Result() is { } result)
                            WriteObject(result, true);
                    }
                );
                return;
            }
            Gaps.Report("job-has-finished", $"{MyInvocation.MyCommand.Name} -AsJob");
            var job = new VMJob(MyInvocation.Line.Trim());
            try
            {
                foreach (object result in Items(Result()))
                    job.Output.Add(PSObject.AsPSObject(result));
            }
            catch (LabException error)
            {
                job.Error.Add(Translate(error, target));
            }
            job.Finish();
            JobRepository.Add(job);
            WriteObject(job);
        }

        protected object Passed(object result) => IsOn("Passthru") ? result : null;

        /// <summary>
        /// Runs `work` for each VM that the user confirms, and outputs its result if -Passthru is given.
        /// </summary>
        protected void EachMachine(Func<VirtualMachine, VirtualMachine> work)
        {
            foreach (var machine in Machines.Where(each => ShouldProcess(each.Name)))
                Work(machine, () => Passed(work(machine)));
        }

        protected void EachMachine(Action<VirtualMachine> work) =>
            EachMachine(machine =>
            {
                work(machine);
                return machine;
            });

        /// <summary>
        /// Returns the VMs for names, ids, VMs, their parts and cluster objects. Reports those that are missing.
        /// </summary>
        protected List<VirtualMachine> Find(object given)
        {
            var found = new List<VirtualMachine>();
            foreach (object item in Items(given))
                if (item is VirtualMachine machine)
                    found.Add(machine);
                else if (item is VMComponentObject or VMSnapshot)
                    Try(
                        item,
                        () => found.Add(WithId(Property(item, "ComputerName"), Guid.Parse(Property(item, "VMId"))))
                    );
                else if (item is LabObject clustered)
                    Try(item, () => found.Add(OfClusterObject(clustered)));
                else if (item is Guid id)
                    EachHost(host => found.Add(WithId(host, id)));
                else
                    EachHost(host =>
                        found.AddRange(
                            Match(
                                All<VirtualMachine>(ViewOn(host)),
                                new[] { Property(item, "VMName") ?? Property(item, "Name") ?? item.ToString() },
                                name => Invalid($"Hyper-V was unable to find a virtual machine with name \"{name}\".")
                            )
                        )
                    );
            return found;
        }

        VirtualMachine WithId(string host, Guid id) =>
            All<VirtualMachine>(ViewOn(host)).Find(each => LabObject.Field(each, "Id") == id.ToString())
            ?? throw NotFound($"Hyper-V was unable to find a virtual machine with the id \"{id}\".");

        VirtualMachine OfClusterObject(LabObject source)
        {
            if (Property(source, "ResourceType") == "Virtual Machine Configuration")
                source = (LabObject)PSObject.AsPSObject(source).Properties["OwnerGroup"].Value;
            string id =
                LabObject.Field(source, "vm_id")
                ?? throw Invalid($"The cluster object '{source}' is not a virtual machine.");
            return WithId(Property(source, "OwnerNode"), Guid.Parse(id));
        }

        /// <summary>Returns a part that the API sends with its VM.</summary>
        protected static T Part<T>(VirtualMachine machine, string field)
            where T : LabObject, new() => LabObject.From<T>(LabObject.Row(machine).GetProperty(field));

        protected override string ErrorId(uint code) =>
            code == 1168 ? "ObjectNotFound"
            : code == 87 ? "InvalidParameter"
            : "Unspecified";

        protected override ErrorRecord Translate(LabException error, object target)
        {
            var record = base.Translate(error, target);
            string id = (error.Status, record.FullyQualifiedErrorId) switch
            {
                (409, "NotSpecified") => "InvalidState",
                (422, "InvalidArgument") => "InvalidParameter",
                (_, var other) => other,
            };
            return new ErrorRecord(
                new VirtualizationException(record.Exception.Message),
                id,
                record.CategoryInfo.Category,
                target
            );
        }
    }
}
