# Mounts the disk at /root and sets up the devices, the VM's environment and the network.
busybox mount -t proc proc /proc  # the shell needs this to find its other commands
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
. /etc/settings.sh

for module in $VIRTIO_MODULES; do insmod "/lib/$module.ko"; done
# Each variable is one quoted word. Outside a lab there are none.
cat /sys/firmware/qemu_fw_cfg/by_name/opt/hvcluster/environment/raw > /etc/environment 2> /dev/null

partition=/dev/vda2
if [ ! -b $partition ]; then  # QEMU's default disk is IDE
    for module in $IDE_MODULES; do insmod "/lib/$module.ko"; done
    partition=/dev/sda2
    for _ in $(seq 300); do [ -b $partition ] && break; sleep 0.1; done
fi
if ! mount -t ext4 -o noatime $partition /root; then
    echo "hvcluster: the root file system cannot be mounted"
    exec sh
fi

mkdir -p /dev/pts /dev/shm /root/dev /root/proc /root/sys /root/etc
[ -d /root/tmp ] || mkdir -m 1777 /root/tmp
mount -t devpts -o ptmxmode=666 devpts /dev/pts
mount -t tmpfs tmpfs /dev/shm
ln -s /proc/self/fd /dev/fd
ln -s fd/0 /dev/stdin
ln -s fd/1 /dev/stdout
ln -s fd/2 /dev/stderr
cp /bin/busybox /dev/busybox  # /dev is visible in the chroot, and is not on the disk
for folder in dev proc sys; do mount -o rbind /$folder /root/$folder; done

sh /etc/network.sh

. /etc/environment.sh
mv /agent /dev/hvcluster
mv /etc/agent.sh /etc/run.sh /dev/hvcluster
chmod 700 /dev/hvcluster
environment_words > /dev/hvcluster/environment
echo "$APP_FOLDER" > /dev/hvcluster/folder
# This returns once the agent is in the chroot, where a full system's switch_root does not disturb it.
chroot /root /dev/busybox sh -c 'setsid /dev/busybox sh /dev/hvcluster/agent.sh &' < /dev/null > /dev/null 2>&1
