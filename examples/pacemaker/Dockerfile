# One Debian 13 system for both guests. The base is the one that hvcluster's own containers use.
FROM python:3.15-slim
RUN apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
        systemd-sysv udev dbus kmod iproute2 e2fsprogs open-iscsi \
        corosync pacemaker pacemaker-cli-utils fence-agents-scsi \
    && rm -rf /var/lib/apt/lists/*

COPY guest/*.py guest/*.sh /opt/example/
COPY guest/units/*.service /etc/systemd/system/
COPY guest/units/pacemaker.conf /etc/systemd/system/pacemaker.service.d/
COPY guest/corosync.conf /etc/corosync/
COPY --chown=hacluster:haclient guest/cib.xml /var/lib/pacemaker/cib/
RUN sh /opt/example/configure.sh
