# Runs once, while the image is built.
set -e

# override SERVICE SETTING...
override() {
    folder=/etc/systemd/system/$1.service.d
    shift
    mkdir "$folder"
    printf '%s\n' '[Service]' "$@" > "$folder/example.conf"
}

systemctl enable shared-disk member root-shell
systemctl set-default multi-user.target
mkdir /srv/shared

# Each guest generates its own name. Most arrays would take two guests with one name for the same initiator.
echo GenerateName=yes > /etc/iscsi/initiatorname.iscsi

# `hvc connect --log` then shows what the cluster did, across reboots.
printf '%s\n' Storage=volatile ReadKMsg=no ForwardToConsole=yes MaxLevelConsole=notice >> /etc/systemd/journald.conf
override systemd-journald Environment=SYSTEMD_COLORS=0
echo PCMK_logfile=none >> /etc/default/pacemaker

# The rest saves time without KVM. With random addresses, QEMU would translate a program again at each start.
echo kernel.randomize_va_space=0 > /etc/sysctl.d/emulated.conf
systemctl mask getty.target timers.target open-iscsi logd e2scrub_reap ldconfig modprobe@.service \
    systemd-binfmt systemd-firstboot systemd-hwdb-update systemd-journal-catalog-update systemd-journal-flush \
    systemd-pstore systemd-random-seed systemd-sysusers systemd-update-done \
    dev-hugepages.mount dev-mqueue.mount sys-kernel-debug.mount sys-kernel-tracing.mount
rm /usr/lib/systemd/system-generators/*
# Only the power button needs udev.
override systemd-udev-trigger ExecStart= 'ExecStart=udevadm trigger --action=add --subsystem-match=input'
ln -s /dev/null /etc/udev/rules.d/60-block.rules  # it would read the disk after each change of a reservation
apt-get clean
rm -rf /usr/share/doc /usr/share/locale /usr/share/man
