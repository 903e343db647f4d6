# Runs a command for `hvc exec`: as root, but in the application's folder and with its environment.
home=/root
words=$(cat /dev/hvcluster/environment)
cd "$(cat /dev/hvcluster/folder)" 2> /dev/null || cd /

# The image's programs come before BusyBox's commands.
program=$1
case $program in
    */*) shift ;;
    *)
        search=$(eval "exec env -i $words /dev/busybox sh -c 'echo \"\$PATH\"'")
        found=$(IFS=:; for folder in $search; do [ -f "$folder/$1" ] && [ -x "$folder/$1" ] && echo "$folder/$1" && break; done)
        program=${found:-/dev/busybox}
        [ -z "$found" ] || shift
        ;;
esac
eval "exec env -i $words \"\$program\" \"\$@\""
