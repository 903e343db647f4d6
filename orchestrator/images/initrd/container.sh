# Provides what Docker gives a container, and handles the power button and the heartbeat.
echo 0 > /proc/sys/net/ipv4/ip_unprivileged_port_start
echo 0 2147483647 > /proc/sys/net/ipv4/ping_group_range
echo 1048576 > /proc/sys/fs/file-max  # the default depends on the memory
mount -t cgroup2 cgroup2 /root/sys/fs/cgroup
mkdir /root/sys/fs/cgroup/application  # so that all its processes can be killed at once
mkdir /dev/mqueue
mount -t mqueue mqueue /root/dev/mqueue

mkdir -p /etc/acpi/PWRF /var/run /var/log
printf '#!/bin/busybox sh\npoweroff\n' > /etc/acpi/PWRF/00000080  # the power button
chmod +x /etc/acpi/PWRF/00000080
acpid

for agent in /usr/sbin/qemu-ga /usr/bin/qemu-ga; do
    [ -x /root$agent ] || continue
    (
        # The kernel learns the names of the ports a moment after it has loaded their driver.
        for _ in $(seq 30); do
            name=$(grep -ls org.qemu.guest_agent.0 /sys/class/virtio-ports/*/name) && break
            sleep 1
        done
        [ -n "$name" ] && exec chroot /root $agent -p "/dev/$(basename "${name%/name}")" -t /dev/shm -f /dev/shm/qemu-ga.pid
    ) &
    break
done
