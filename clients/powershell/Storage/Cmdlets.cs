using System;
using System.Collections.Generic;
using System.Linq;
using System.Management.Automation;
using Microsoft.Management.Infrastructure.CimCmdlets;

namespace HvCluster.Storage;

partial class GetVolumeCommand
{
    protected override List<PSObject> Filter(List<PSObject> volumes, string property, object values)
    {
        static string Mount(PSObject volume) =>
            Instances.Origin(volume).About("mount_point") ?? $@"{Property(volume, "DriveLetter")}:\";
        return property != nameof(FilePath)
            ? base.Filter(volumes, property, values)
            : volumes
                .Where(each => $"{FilePath}\\".StartsWith(Mount(each), StringComparison.OrdinalIgnoreCase))
                .OrderBy(each => Mount(each).Length)
                .TakeLast(1)
                .ToList();
    }
}
