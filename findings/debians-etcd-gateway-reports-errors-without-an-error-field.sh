#!/usr/bin/env bash
# etcd 3.5.16 of Debian 13: the JSON gateway's reply to a failed request has no "error" field.
#
# Expected: {"error": TEXT, "code": NUMBER, "message": TEXT}, which etcd 3.4.16 of conda-forge replies.
#
# Seen: only "code" and "message", with an HTTP status other than 200. A client that looks for "error" takes a put that
# has timed out for an acknowledged one, and later reports that etcd has lost it.
#
# Needs Docker and micromamba.
set -euo pipefail

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT

cat >"$folder/ask.py" <<'PYTHON'
"""Starts the given etcd, asks it for a revision that does not exist yet, and prints the status and the fields."""
import http.client
import json
import socket
import subprocess
import sys
import tempfile
import time

with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as two:
    port, peer_port = one.getsockname()[1], two.getsockname()[1]
url = f"http://127.0.0.1:{port}"
options = ["--listen-client-urls", url, "--advertise-client-urls", url, "--listen-peer-urls", f"http://127.0.0.1:{peer_port}"]
with tempfile.TemporaryDirectory() as data:
    etcd = subprocess.Popen([sys.argv[1], "--data-dir", data, *options], stderr=subprocess.DEVNULL)
    try:
        for _ in range(120):
            time.sleep(0.5)
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", port)) == 0:
                    break
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        connection.request("POST", "/v3/kv/range", json.dumps({"key": "YQ==", "revision": 99}))
        response = connection.getresponse()
        print(response.status, *sorted(json.load(response)))
    finally:
        etcd.kill()
        etcd.wait()
PYTHON

micromamba create -q -y -p "$folder/conda" -c conda-forge etcd=3.4.16 >/dev/null
conda=$(python3 "$folder/ask.py" "$folder/conda/bin/etcd")
debian=$(docker run --rm -i --network host python:3.13-slim sh -c \
    '{ apt-get update && apt-get install -y --no-install-recommends "etcd-server=3.5.16-*"; } >/dev/null 2>&1 </dev/null && python3 - etcd' \
    <"$folder/ask.py")
echo "3.4.16 of conda-forge: $conda"
echo "3.5.16 of Debian: $debian"
[ "$conda" = "400 code error message" ] && [ "$debian" = "400 code message" ] || { echo "this has changed" >&2; exit 1; }
