# One VM runs etcd. Each of the others runs Patroni, which starts PostgreSQL.
if [ "$HOSTNAME" = etcd ]; then
    exec etcd --enable-v2 --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://etcd:2379
fi
export PATRONI_NAME="$HOSTNAME"
export PATRONI_RESTAPI_CONNECT_ADDRESS="$HOSTNAME:8008"
export PATRONI_POSTGRESQL_CONNECT_ADDRESS="$HOSTNAME:5432"
exec patroni /patroni.yml
