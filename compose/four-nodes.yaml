# A fourth host, HyperV-4, and a second VM beside those of compose.yaml:
#
#   docker compose -f compose.yaml -f compose/four-nodes.yaml up -d --build --wait
#
# Copy both files for other labs: a node is a block here and a [[node]] there, and the array shows it its LUNs. A cluster that
# has run keeps its number of nodes: `docker compose down -v` first, or let the new one in with `hvc add node`.
services:
  definition:
    volumes: ["./compose/four-nodes.toml:/lab.toml:ro"]

  array: # a command is replaced, not added to
    command:
      - hvc
      - --module
      - san
      - --data=/data
      - --bind=0.0.0.0
      - --no-power-loss-safe
      - --port=7200
      - --lun=1:131072
      - --lun=2:33554432
      - --lun=3:33554432
      - --keep-sizes
      - --unmask=1-3:iqn.1991-05.com.microsoft:hyperv-1
      - --unmask=1-3:iqn.1991-05.com.microsoft:hyperv-2
      - --unmask=1-3:iqn.1991-05.com.microsoft:hyperv-3
      - --unmask=1-3:iqn.1991-05.com.microsoft:hyperv-4
      - --allow-chaos

  hyperv-4:
    extends: {file: compose.yaml, service: hyperv-3}
    command:
      - hvc
      - --module
      - node
      - --definition=/definition/cluster.json
      - --data=/data
      - --genesis-marker=/genesis/marker
      - --bind=0.0.0.0:7100
      - --no-power-loss-safe
      - --bus=A=bus-a:1883
      - --bus=B=bus-b:1883
      - --path=A=array.storage:7200
      - --guest-bind=0.0.0.0
      - --allow-chaos
      - --node=4
      - --advertise=hyperv-4
      - --peer=*={}.cluster:7100
    networks: !override
      heartbeat-a: {}
      heartbeat-b: {}
      storage: {}
      cluster: {aliases: [hyperv-4.cluster]}
    volumes: ["hyperv-4-data:/data", "hyperv-4-genesis:/genesis"]

  switch: # a port for each VM
    ports: ["127.0.0.1:${HVC_VM2_PORT:-8082}:8082"]

volumes:
  hyperv-4-data: {}
  hyperv-4-genesis: {}
