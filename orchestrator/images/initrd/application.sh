# Runs the application as a container runtime would. init starts this script again when it ends.
. /etc/settings.sh  # also sets the arguments to the application's command
. /etc/environment.sh

# An application that is not root may reopen /dev/stdout. init's console is another device file, which only root can open.
chmod 666 /dev/console
exec > /dev/console 2>&1

fail() {
    echo "hvcluster: $1"
    exec sleep 2147483647
}

lookup() {  # FILE NAME-OR-ID: print the entry
    awk -F: -v key="$2" '$1 == key || $3 == key { print; exit }' "/root/etc/$1" 2> /dev/null
}

IFS=: read -r name _ uid gid _ home _ << END
$(lookup passwd "$APP_USER")
END
uid=${uid:-$APP_USER}
if [ -n "$APP_GROUP" ]; then
    gid=$(lookup group "$APP_GROUP" | cut -d: -f3)
    gid=${gid:-$APP_GROUP}
fi
case $uid${gid:=0} in *[!0-9]*) fail "the image has no user or group $APP_USER${APP_GROUP:+:$APP_GROUP}" ;; esac

# A bare name could select one of BusyBox's commands instead of the image's.
program=$(in_environment chroot /root /dev/busybox sh -c '
    mkdir -p "$2" && cd "$2" || exit
    case $1 in
        */*) [ -x "$1" ] && echo "$1" ;;
        *) IFS=:; for folder in $PATH; do [ -f "$folder/$1" ] && [ -x "$folder/$1" ] && echo "$folder/$1" && break; done ;;
    esac' sh "$1" "$APP_FOLDER")
[ -n "$program" ] || fail "the image has no program $1"
shift

# start-stop-daemon also sets the user's supplementary groups, but only nsenter accepts any number as the user.
if [ -n "$name" ] && [ -z "$APP_GROUP" ]; then
    set -- start-stop-daemon -S -p /dev/shm/none -c "$name" -x "$program" -- "$@"
else
    set -- nsenter -F -S "$uid" -G "$gid" -- "$program" "$@"
fi

hostname > /root/etc/hostname
ulimit -n 1048576
ulimit -u unlimited

echo "hvcluster: starting $program"
(  # not in the background, where it would ignore SIGINT and SIGQUIT
    read -r pid _ < /proc/self/stat
    echo "$pid" > /var/run/application.pid
    echo "$pid" > /root/sys/fs/cgroup/application/cgroup.procs
    # The variables are set after the last shell, which would drop a name such as discovery.type.
    eval "set -- env -i $(environment_words) /dev/busybox \"\$@\""
    exec chroot /root /dev/busybox sh -c 'cd "$1" && shift && exec "$@"' sh "$APP_FOLDER" /dev/busybox "$@"
) < /dev/null
echo "hvcluster: $program has ended with status $?"
rm /var/run/application.pid
sleep 1
