# Alerts for a lab (`hvc console`) or a real cluster (windows_exporter, which defines the windows_* metrics).
#
# The healthy state is 0 for a node or group, 2 for a resource, and 3 for a network. In a real cluster every node
# reports every object, hence `max by (name)`. A real cluster has no hvcluster_* metrics, so groups that were taken
# offline deliberately also raise an alert there. See docs/reference/metrics.md; rules.test.yaml tests the rules.
groups:
  - name: cluster
    rules:
      - alert: ClusterNotWatched
        expr: up{job="hvcluster"} == 0 or hvcluster_up == 0
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: No cluster is being monitored
          description: The console is unreachable or has no lab. No other alert can fire.

      - alert: ClusterQuorumLost
        expr: max by (name) (hvcluster_quorum_held) == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: Cluster {{ $labels.name }} has no quorum
          description: Its groups are offline until enough voters return. `hvc status` shows the missing ones.

      - alert: ClusterNodeDown
        expr: max by (name) (windows_mscluster_node_state) == 1 unless on () hvcluster_quorum_held == 0
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.name }} is down
          description: Its groups have failed over if another node could host them.

      - alert: ClusterGroupNotOnline
        expr: |
          (max by (name) (windows_mscluster_resourcegroup_state) > 0 < 4)
            unless on (name) hvcluster_group_wanted_online == 0
            unless on () hvcluster_quorum_held == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: Group {{ $labels.name }} should be online but is not
          description: The group has failed, or no node can host it. Run `hvc why {{ $labels.name }}` for details.

      - alert: ClusterDiskLost
        expr: sum by (name) (increase(hvcluster_disk_failures_total[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: Group {{ $labels.name }} has lost its disk
          description: |
            The disk's reservation was lost (event 1038), or the disk was missing (event 1034), within the last five
            minutes. `hvc get journal` shows which initiator took it.

      - alert: ClusterVolumeFull
        expr: max by (name) (hvcluster_volume_full) == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: Shared volume {{ $labels.name }} is full
          description: Its VMs are Paused-Critical, and a failover does not help. `hvc status` shows how to make room.

      - alert: ClusterWitnessUnavailable
        expr: |
          max by (name) (
            windows_mscluster_resource_state{
              owner_group="Cluster Group", type=~"Physical Disk|File Share Witness|Cloud Witness"
            }
          ) != 2 unless on () hvcluster_quorum_held == 0
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: The witness {{ $labels.name }} is not online
          description: Without its vote, losing half of the nodes can cause a loss of quorum.

      - alert: ClusterNetworkDown
        # A network stays Up if one host loses its cable, and windows_exporter does not report interfaces.
        expr: >-
          (
            max by (name) (windows_mscluster_network_state) < 3
            or min by (name) (
              label_replace(min by (network) (hvcluster_route_up), "name", "$1", "network", "(.+)")
            ) == 0
          ) unless on () hvcluster_quorum_held == 0
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} does not reach all nodes"
          description: If another network fails, running nodes may be treated as down.

      - alert: ClusterGroupFlapping
        expr: increase(hvcluster_failovers_total[10m]) >= 3
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.name }} has failed over three times in ten minutes
          description: The group's own workload may be causing its owners to fail.
