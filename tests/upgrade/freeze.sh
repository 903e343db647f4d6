#!/usr/bin/env bash
# Freezes what the present build stores, as frozen/format-N.tar.xz. Run it once for each release: tests/upgrade/freeze.sh
#
# The archive has two stopped labs with their files, the databases that their logs give, a settings backup, a history,
# an exported LUN and VM, and a compose project's volume `definition`. It has no credentials or process logs.
# Needs GNU tar and curl, and `make setup` first.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
export PATH=$root/.venv/bin:$PATH PYTHONPATH=$root
format=$(python -c 'from model.formats.version import FORMAT; print(FORMAT)')
archive=$root/tests/upgrade/frozen/format-$format.tar.xz
[ ! -e "$archive" ] || { echo "$archive exists, and is never replaced" >&2; exit 1; }

# Labs record their paths, so the folder has the same name on every machine.
work=/tmp/frozen
mkdir "$work"
export HVC_STATE=$work/labs
trap 'for lab in SHOP NEST; do hvc down --lab $lab >/dev/null 2>&1 || true; done; rm -rf "$work"' EXIT
cd "$work"

address() { hvc get vm "$@" --json | python -c 'import json, sys; print(json.load(sys.stdin)[0]["address"])'; }
append() { curl -fsS -d "$1" "$(address "${@:2}")/append" >/dev/null; }
database() { python -c 'import json, sys; print("{host}:{port}".format(**json.load(sys.stdin)["services"][0]))' <labs/SHOP/runtime.json; }
sql() { curl -fsS -d "{\"sql\": \"$1\"}" "$(database)" >/dev/null; }

cat >shop.toml <<'END'
cluster = { name = "SHOP", timing = "lab", profile = "ws2022" }
properties = { same_subnet_threshold = 40, quarantine_threshold = 77, resiliency_default_period_ms = 0 }
node = [
  { name = "HV1", transport = "iscsi", site = "East", memory_mb = 16384 },
  { name = "HV2", transport = "iscsi", site = "West", memory_mb = 32768 },
]
lun = [{ id = 1, size = "4 MiB" }, { id = 2, size = "256 MiB" }, { id = 3, size = "16 MiB" }, { id = 4, size = "16 MiB" }]
witness = { lun = 1 }
volume = [{ name = "Volume1", lun = 2 }]

[[vm]]
name = "Web"
volume = "Volume1"
size = "1 MiB"
owner = "HV1"
disk = [{ name = "data.vhd", volume = "Volume1", size = "1 MiB" }]

[[vm]]
name = "Mail"
lun = 3
owner = "HV2"

[[group]]
name = "Orders"
lun = 4
resource = [{ name = "Orders database", type = "Database" }]
END
hvc up shop.toml
sql "create table orders (item text)"
sql "insert into orders values ('first order')"
append "mail record" Mail

# The data disk gets the journal of a VM that is then removed.
hvc add vm Scratch --size '1 MiB'
append "data disk record" Scratch
hvc offline Scratch
hvc vhd export Scratch scratch.vhd
hvc remove vm Scratch --force
hvc offline Web
hvc vhd import data.vhd scratch.vhd
rm scratch.vhd
hvc online Web

# A new role of a network makes the nodes take a snapshot. Later changes stay in the log.
hvc add switch Backup --node HV2
hvc set cluster AutoBalancerMode=0
hvc move 'Cluster Group'
hvc set network 'Cluster Network B' --role cluster-and-client

# Monday has the children Tuesday and Wednesday.
append "before monday" Web
hvc add checkpoint Web --name Monday
append "before tuesday" Web
hvc add checkpoint Web --name Tuesday
hvc checkpoint restore Web --name Monday
append "before wednesday" Web
hvc add checkpoint Web --name Wednesday
append "after wednesday" Web

hvc add vm Payroll --size '1 MiB'
append "payroll record" Payroll
hvc set affinityrule together --kind same-node --soft --add Web --add Payroll
hvc set cluster MaximumParallelMigrations=3
hvc set description 'the shop' --group Web
hvc offline 'Orders database'
hvc online 'Orders database'
hvc chaos --minutes 0.1 --seed 1 --kind kill --history history.jsonl
hvc wait
hvc settings save settings.json
hvc offline Web
hvc offline Payroll
hvc vm export Web export
hvc lun export Volume1 volume.lun
hvc online Web
hvc online Payroll
hvc wait
hvc down

cat >nest.toml <<'END'
cluster = { name = "NEST", timing = "lab" }
properties = { same_subnet_threshold = 40 }
node = [{ name = "HV1" }, { name = "HV2" }]
lun = [{ id = 2, size = "16 MiB" }, { id = 3, size = "16 MiB" }]
witness = { kind = "file-share" }

[[guest_cluster]]
name = "APP"
timing = "lab"
properties = { same_subnet_threshold = 40 }
witness.lun = 10
node = [{ name = "APP1", lun = 2, owner = "HV1" }, { name = "APP2", lun = 3, owner = "HV2" }]
lun = [{ id = 10, size = "4 MiB" }, { id = 11, size = "16 MiB" }]
role = [{ name = "Ledger", lun = 11, owner = "APP1" }]
END
hvc up nest.toml
append "ledger record" Ledger --lab NEST/APP
hvc add checkpoint APP2 --name Joined --lab NEST
hvc move Ledger --to APP2 --lab NEST/APP
hvc wait --lab NEST/APP
hvc down --lab NEST

mkdir project
hvc compose definition shop.toml project/cluster.json

rm -r labs/*/credentials chaos-*.toml
rm -f labs/*/lab-file.json project/lab-file.json  # they name this folder, and the tests use another
find labs -path '*/logs/*' -delete
cp -r --sparse=always labs copies  # opening a store changes its files
python -m tests.upgrade.replay copies databases.json
rm -r copies
tar --create --xz --sparse --sort=name --owner=0 --group=0 --numeric-owner --file "$archive" ./*
(cd "${archive%/*}" && sha256sum "${archive##*/}" >>SHA256SUMS)
