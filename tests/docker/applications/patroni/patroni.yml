# The timers keep their defaults: the leader's key expires after 30 s.
scope: shop
restapi:
  listen: 0.0.0.0:8008
etcd:
  host: etcd:2379
bootstrap:
  dcs:
    synchronous_mode: false
    postgresql:
      use_pg_rewind: true
      parameters:
        shared_buffers: 16MB
        jit: "off"
  initdb:
    - data-checksums
  pg_hba:
    - host all all all trust
    - host replication all all trust
postgresql:
  listen: 0.0.0.0:5432
  data_dir: /var/lib/postgresql/data
  parameters:
    unix_socket_directories: /tmp
  authentication:
    superuser:
      username: postgres
    replication:
      username: replicator
