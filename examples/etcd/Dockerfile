# One image for all three members. Any Debian image will do; this is the one that hvcluster's own containers use.
FROM python:3.15-slim
RUN apt-get update && apt-get install -y --no-install-recommends etcd-server && rm -rf /var/lib/apt/lists/*

ENV ETCD_DATA_DIR=/var/lib/etcd/data \
    ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 \
    ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380 \
    ETCD_INITIAL_CLUSTER=etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380 \
    ETCD_LOG_LEVEL=error
USER etcd
# A guest's host name is the name of its VM.
CMD exec etcd --name "$HOSTNAME" \
    --advertise-client-urls "http://$HOSTNAME:2379" --initial-advertise-peer-urls "http://$HOSTNAME:2380"
