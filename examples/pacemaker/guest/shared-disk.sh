# Logs in to the array, whose only LUN for this guest becomes /dev/sda, and formats it if it is blank.
set -e
modprobe -a iscsi_tcp sd_mod
rm -rf /var/lib/iscsi/*  # a power cut can leave incomplete records
until iscsiadm --mode discovery --type sendtargets --portal array --login; do sleep 2; done
until head -c 4096 /dev/sda > /run/first-block 2> /dev/null; do sleep 1; done

# fence_scsi derives a key from the cluster's name and the guest's position in corosync.conf.
name=$(hostname)
key=0x$(printf example | md5sum | cut -c 1-4)000$((${name#guest} - 1))

# A guest that rejoined before the other one had fenced it would have to reboot again. If both are booting, neither fences.
while [ "$(cut -d . -f 1 /proc/uptime)" -lt 60 ] && sg_persist --read-keys /dev/sda | grep -q "$key"; do sleep 2; done

# The cluster forms only when both guests are past this point, so the disk is not yet in use.
if [ "$name" = guest1 ] && cmp -s -n 4096 /run/first-block /dev/zero; then
    mkdir -p /run/initial-files
    touch /run/initial-files/records
    mkfs.ext4 -q -b 4096 -E lazy_itable_init=0 -d /run/initial-files /dev/sda
    # The service starts here, and only the holder of the reservation can keep writing while it runs fence_scsi.
    sg_persist --no-inquiry --out --register-ignore --param-sark="$key" /dev/sda
    sg_persist --no-inquiry --out --reserve --prout-type=5 --param-rk="$key" /dev/sda
fi
