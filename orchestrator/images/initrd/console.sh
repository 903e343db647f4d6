# A root shell on the serial console. It has BusyBox's commands, such as ps and reboot, and the image's.
. /etc/settings.sh
in_environment cttyhack chroot /root /dev/busybox sh
