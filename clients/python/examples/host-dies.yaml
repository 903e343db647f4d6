# chaos run host-dies.yaml
title: A VM survives the death of its host
description: The host of VM web is killed. Another one takes the VM over, and web is online again within seconds.
controls:
  - name: a lab of its own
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
    name: its host dies
    provider:
      type: python
      module: chaoshvcluster.more_actions
      func: kill_host_of
      arguments: {vm: web}
rollbacks:
  - type: action
    name: everything is mended
    provider:
      type: python
      module: chaoshvcluster.more_actions
      func: mend
