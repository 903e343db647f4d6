# Print the variables as words for `eval`. The VM's override the image's.
environment_words() {
    printf '%s ' '"HOME=${home:-/}" "HOSTNAME=$(hostname)"' "$APP_ENVIRONMENT" "$(cat /etc/environment)"
}

# in_environment COMMAND...: replace the shell with one of BusyBox's commands.
in_environment() {
    eval "exec env -i $(environment_words) /bin/busybox \"\$@\""
}
