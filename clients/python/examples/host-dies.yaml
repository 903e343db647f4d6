# chaos run host-dies.yaml
title: A VM survives a host failure
description: The host of VM web is killed. The VM fails over and is online again within seconds.
controls:
  - name: start a lab
    provider:
      type: python
      module: chaoshvcluster.control
      arguments: {nodes: 3, vms: [web]}
steady-state-hypothesis:
  title: web is online
  probes:
    - type: probe
      name: web is online
      tolerance: true
      provider:
        type: python
        module: chaoshvcluster.probes
        func: online
        arguments: {vm: web, timeout: 20}
method:
  - type: action
    name: kill the host
    provider:
      type: python
      module: chaoshvcluster.more_actions
      func: kill_host_of
      arguments: {vm: web}
rollbacks:
  - type: action
    name: reset the lab
    provider:
      type: python
      module: chaoshvcluster.more_actions
      func: reset
