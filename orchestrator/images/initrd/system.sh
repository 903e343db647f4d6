#!/bin/busybox sh
# Process 1 of a full system, until it starts that system's own init.
. /etc/boot.sh  # also sets the arguments to init's command

# In the chroot, a symbolic link such as /lib leads to the right place.
chroot /root /dev/busybox sh -c '
    mkdir -p /run "$2"
    mount -t tmpfs -o mode=755,nosuid,nodev tmpfs /run
    # Without this mark, systemd fails to unmount the modules at shutdown, because udev still uses them.
    mkdir /run/mount
    echo "SRC=$1 TARGET=$(realpath "$2") ROOT=/ OPTS=x-initrd.mount" > /run/mount/utab
    mount -t ext4 -o noatime "$1" "$2"' sh "${partition%2}3" "/lib/modules/$(uname -r)"
chroot /root /dev/busybox modprobe -a ata_piix sr_mod  # cloud-init looks for its CD before udev loads any driver
hostname > /root/etc/hostname  # init would restore the name of the machine that built the image
rm -f /root/.dockerenv  # with it, systemd would act as in a container

# Services do not inherit init's environment. Both a shell and systemd's EnvironmentFile can read this file.
mkdir /root/run/hvcluster
(
    eval "set -- $APP_ENVIRONMENT $(cat /etc/environment)"
    for variable; do
        printf '%s"\n' "$variable" | sed 's/["$`\\]/\\&/g; 1s/=/="/; $s/\\"$/"/'
    done
) > /root/run/hvcluster/environment

echo "hvcluster: starting $1"
in_environment switch_root /root "$@"
