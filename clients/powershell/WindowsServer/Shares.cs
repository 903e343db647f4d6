// The cmdlets that share the folders of a File Server role.
using System.Linq;
using System.Management.Automation;
using Microsoft.Management.Infrastructure.CimCmdlets;

namespace HvCluster.WindowsServer;

partial class NewSmbShareCommand
{
    protected override void Run() =>
        EachHost(host =>
        {
            if (!ShouldProcess(Name))
                return;
            Post(
                $"windows/shares{ViewOn(host)}",
                "name",
                Name,
                "path",
                Path,
                "scope",
                ScopeName,
                "description",
                Description
            );
            var shares = Instances.Table(host, nameof(MSFT_SmbShare));
            bool IsNew(PSObject share) =>
                Property(share, "Name") == Name
                && Property(share, "ScopeName") != "*"
                && Like(Property(share, "Path")[0], Path[..1]);
            WriteAs(shares.FindAll(IsNew), typeof(MSFT_SmbShare).FullName);
        });
}

partial class RemoveSmbShareCommand
{
    protected override void Run()
    {
        foreach (var share in Items(InputObject).Select(PSObject.AsPSObject))
            Try(share, () => Remove(share));
        foreach (string name in Name ?? [])
            EachHost(host =>
            {
                var shares = Instances
                    .Table(host, nameof(MSFT_SmbShare))
                    .FindAll(share =>
                        Like(Property(share, "Name"), name) && Like(Property(share, "ScopeName"), ScopeName)
                    );
                if (shares.Count == 0 && !WildcardPattern.ContainsWildcardCharacters(name))
                    throw TableCmdlet.NoInstance(nameof(MSFT_SmbShare), "Name", name);
                shares.ForEach(Remove);
            });
    }

    void Remove(PSObject share)
    {
        string name = Property(share, "Name"),
            scope = Property(share, "ScopeName");
        if (
            ShouldProcess($"{scope},{name}")
            && (Force || ShouldContinue($"Are you sure you want to remove the share {name}?", ""))
        )
            Post($"windows/shares/remove{ViewOn(Instances.Origin(share).ServerName)}", "scope", scope, "name", name);
    }
}
