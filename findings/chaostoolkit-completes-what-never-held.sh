#!/usr/bin/env bash
# chaostoolkit 1.19.0 (chaostoolkit-lib 1.44.0): an experiment whose steady-state hypothesis fails before the method
# runs ends with "completed" and exit status 0.
#
# Expected: the run fails, because the method never ran.
#
# Seen: if a probe returns a value outside its tolerance, the log has "failing this experiment", the journal has
# "completed", and the exit status is 0. If the probe raises instead, the journal has "failed" and the status is 1. So a
# CI job passes on a system that never came up, unless its probes raise.
set -euo pipefail

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install -qq chaostoolkit==1.19.0 chaostoolkit-lib==1.44.0
cd "$folder"

cat >probes.py <<'PYTHON'
from chaoslib.exceptions import ActivityFailed


def answers_no() -> bool:
    return False


def fails() -> bool:
    raise ActivityFailed("the service is not there")


def restart() -> None:
    open("restarted", "w").close()
PYTHON

run() { # PROBE
  cat >experiment.json <<JSON
{"title": "t", "description": "d",
 "steady-state-hypothesis": {"title": "the service is there", "probes": [{"type": "probe", "name": "service",
   "tolerance": true, "provider": {"type": "python", "module": "probes", "func": "$1"}}]},
 "method": [{"type": "action", "name": "restart", "provider": {"type": "python", "module": "probes", "func": "restart"}}]}
JSON
  local status=0
  PYTHONPATH=. venv/bin/chaos --no-version-check run experiment.json >log 2>&1 || status=$?
  venv/bin/python -c 'import json, sys; print(json.load(open("journal.json"))["status"], sys.argv[1])' "$status"
}

no=$(run answers_no)
error=$(run fails)
echo "the probe answers no: $no"
echo "the probe fails:      $error"
[ ! -e restarted ]
[ "$no" = "completed 0" ] && [ "$error" = "failed 1" ] || { echo "this has changed" >&2; exit 1; }
