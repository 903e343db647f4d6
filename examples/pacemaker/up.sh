#!/bin/sh
# Builds the image, unless it exists, and starts the lab. Arguments go to `hvc up`.
set -e
cd "$(dirname "$0")"
[ -f debian.vhdx ] || hvc vhd build . debian.vhdx --system
exec hvc up lab.toml --trust "$@"
