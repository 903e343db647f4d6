# Alerts for a cluster: a lab behind `hvc console`, or a real one behind windows_exporter, whose names these are.
#
# Up is 0 for a node, online is 0 for a group, 2 for a resource, 3 for a network. On a real cluster every node reports
# all of it, hence `max by (name)`; what only hvcluster_... tells is not known there, and groups that were taken offline as
# planned are reported too. docs/reference/metrics.md says what each rule is for; rules.test.yaml tests them.
groups:
  - name: cluster
    rules:
      - alert: ClusterNotWatched
        expr: up{job="hvcluster"} == 0 or hvcluster_up == 0
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: No cluster is seen
          description: The console does not answer, or it has no lab. No other alert can fire.

      - alert: ClusterQuorumLost
        expr: max by (name) (hvcluster_quorum_held) == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: Cluster {{ $labels.name }} has no quorum
          description: Its groups are offline until enough votes are back. `hvc status` shows who is missing.

      - alert: ClusterNodeDown
        expr: max by (name) (windows_mscluster_node_state) == 1 unless on () hvcluster_quorum_held == 0
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.name }} is down
          description: Its groups have failed over where another node could take them.

      - alert: ClusterGroupNotOnline
        expr: |
          (max by (name) (windows_mscluster_resourcegroup_state) > 0 < 4)
            unless on (name) hvcluster_group_wanted_online == 0
            unless on () hvcluster_quorum_held == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: Group {{ $labels.name }} is not online, though it should be
          description: It has failed, or no node can take it. `hvc why {{ $labels.name }}` says more.

      - alert: ClusterDiskLost
        expr: sum by (name) (increase(hvcluster_disk_failures_total[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: Group {{ $labels.name }} has lost its disk
          description: |
            The reservation on it was gone (event 1038), or the disk was missing (event 1034), within the last five
            minutes. `hvc get journal` shows who took it.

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
          description: Its vote is missing when half of the nodes are lost.

      - alert: ClusterNetworkDown
        expr: max by (name) (windows_mscluster_network_state) < 3 unless on () hvcluster_quorum_held == 0
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} does not reach all nodes"
          description: The loss of another network would now look like the loss of nodes.

      - alert: ClusterGroupFailsOverAgainAndAgain
        expr: increase(hvcluster_failovers_total[10m]) >= 3
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.name }} has failed over three times in ten minutes
          description: What it takes with it may be what brings its owners down.
