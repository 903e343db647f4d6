# promtool test rules compose/watch/rules.test.yaml
rule_files: [rules.yaml]
evaluation_interval: 5s

tests:
  - name: a healthy cluster, scraped from every node
    interval: 5s
    input_series:
      - {series: 'up{job="hvcluster"}', values: "1x12"}
      - {series: "hvcluster_up", values: "1x12"}
      - {series: 'hvcluster_quorum_held{name="C"}', values: "1x12"}
      - {series: 'windows_mscluster_node_state{name="N1", instance="N1"}', values: "0x12"}
      - {series: 'windows_mscluster_node_state{name="N1", instance="N2"}', values: "0x12"}
      - {series: 'windows_mscluster_resourcegroup_state{name="D1"}', values: "0x12"}
      - {series: 'hvcluster_group_wanted_online{name="D1"}', values: "1x12"}
      - {series: 'windows_mscluster_network_state{name="A"}', values: "3x12"}
      - series: 'windows_mscluster_resource_state{name="W", owner_group="Cluster Group", type="Physical Disk"}'
        values: "2x12"
      - {series: 'hvcluster_disk_failures_total{name="D1", event="1038"}', values: "1x12"}
      - {series: 'hvcluster_failovers_total{name="D1"}', values: "7x12"}
    promql_expr_test:
      - expr: ALERTS
        eval_time: 1m
        exp_samples: []

  - name: a node that is down briefly, and one that stays down
    interval: 5s
    input_series:
      - {series: 'hvcluster_quorum_held{name="C"}', values: "1x12"}
      - {series: 'windows_mscluster_node_state{name="N1"}', values: "0 1 1 0x9"}
      - {series: 'windows_mscluster_node_state{name="N2"}', values: "0 1x11"}
      - {series: 'windows_mscluster_node_state{name="N3"}', values: "2x12"}
    alert_rule_test:
      - {alertname: ClusterNodeDown, eval_time: 10s, exp_alerts: []}
      - alertname: ClusterNodeDown
        eval_time: 30s
        exp_alerts:
          - exp_labels: {severity: warning, name: N2}
            exp_annotations:
              summary: Node N2 is down
              description: Its groups have failed over if another node could host them.

  - name: loss of quorum suppresses the alerts that follow from it
    interval: 5s
    input_series:
      - {series: 'hvcluster_quorum_held{name="C"}', values: "0x12"}
      - {series: 'windows_mscluster_node_state{name="N1"}', values: "1x12"}
      - {series: 'windows_mscluster_resourcegroup_state{name="D1"}', values: "1x12"}
      - {series: 'hvcluster_group_wanted_online{name="D1"}', values: "1x12"}
      - {series: 'windows_mscluster_network_state{name="A"}', values: "0x12"}
      - series: 'windows_mscluster_resource_state{name="W", owner_group="Cluster Group", type="Physical Disk"}'
        values: "3x12"
    promql_expr_test:
      - expr: count by (alertname) (ALERTS)
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="ClusterQuorumLost"}', value: 1}

  - name: groups that failed, start, or were taken offline as planned
    interval: 5s
    input_series:
      - {series: 'windows_mscluster_resourcegroup_state{name="failed"}', values: "2x12"}
      - {series: 'windows_mscluster_resourcegroup_state{name="starts"}', values: "4x12"}
      - {series: 'windows_mscluster_resourcegroup_state{name="planned"}', values: "1x12"}
      - {series: 'hvcluster_group_wanted_online{name="failed"}', values: "1x12"}
      - {series: 'hvcluster_group_wanted_online{name="starts"}', values: "1x12"}
      - {series: 'hvcluster_group_wanted_online{name="planned"}', values: "0x12"}
    alert_rule_test:
      - alertname: ClusterGroupNotOnline
        eval_time: 30s
        exp_alerts:
          - exp_labels: {severity: critical, name: failed}
            exp_annotations:
              summary: Group failed should be online but is not
              description: The group has failed, or no node can host it. Run `hvc why failed` for details.

  - name: a failed witness among other core resources, and a partitioned network
    interval: 5s
    input_series:
      - series: 'windows_mscluster_resource_state{name="IP", owner_group="Cluster Group", type="IP Address"}'
        values: "3x12"
      - series: 'windows_mscluster_resource_state{name="W", owner_group="Cluster Group", type="File Share Witness"}'
        values: "4x12"
      - {series: 'windows_mscluster_network_state{name="A"}', values: "2x12"}
      - {series: 'windows_mscluster_network_state{name="B"}', values: "3x12"}
      - {series: 'hvcluster_route_up{name="N1", peer="N2", network="B"}', values: "1x12"}
      - {series: 'hvcluster_route_up{name="N1", peer="N2", network="C"}', values: "0x12"}
      - {series: 'hvcluster_route_up{name="N3", peer="N2", network="C"}', values: "1x12"}
    promql_expr_test:
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 30s
        exp_samples:
          - {labels: '{alertname="ClusterWitnessUnavailable", name="W"}', value: 1}
          - {labels: '{alertname="ClusterNetworkDown", name="A"}', value: 1}
          - {labels: '{alertname="ClusterNetworkDown", name="C"}', value: 1}

  - name: a disk that was lost once raises an alert for five minutes
    interval: 5s
    input_series:
      - {series: 'hvcluster_disk_failures_total{name="D1", event="1034"}', values: "0x80"}
      - {series: 'hvcluster_disk_failures_total{name="D1", event="1038"}', values: "0 0 1x78"}
    promql_expr_test:
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="ClusterDiskLost", name="D1"}', value: 1}
      - {expr: ALERTS, eval_time: 6m, exp_samples: []}

  - name: a full volume raises an alert until it has room
    interval: 5s
    input_series:
      - {series: 'hvcluster_volume_full{name="Volume1"}', values: "1x8 0x8"}
      - {series: 'hvcluster_volume_full{name="Volume2"}', values: "0x17"}
    promql_expr_test:
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 30s
        exp_samples:
          - {labels: '{alertname="ClusterVolumeFull", name="Volume1"}', value: 1}
      - {expr: ALERTS, eval_time: 1m, exp_samples: []}

  - name: two failovers in ten minutes, and three
    interval: 5s
    input_series:
      - {series: 'hvcluster_failovers_total{name="D1"}', values: "0x10 1x10 2x40"}
      - {series: 'hvcluster_failovers_total{name="D2"}', values: "0x10 1x10 2x10 3x30"}
    promql_expr_test:
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="ClusterGroupFlapping", name="D2"}', value: 1}

  - name: a console without a lab, and one that is unreachable
    interval: 5s
    input_series:
      - {series: 'up{job="hvcluster", instance="one"}', values: "1x12"}
      - {series: 'up{job="hvcluster", instance="two"}', values: "0x12"}
      - {series: 'hvcluster_up{job="hvcluster", instance="one"}', values: "0x12"}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 30s
        exp_samples:
          - {labels: '{alertname="ClusterNotWatched", instance="one"}', value: 1}
          - {labels: '{alertname="ClusterNotWatched", instance="two"}', value: 1}
