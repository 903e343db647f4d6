#!/bin/sh
# A drill of plain `docker` commands on the example two-nodes: plain_docker_drill.sh PROJECT
# After each step it writes an order, and notes "NUMBER ORDER" in the file `orders`. At the end it reads them all back.
set -eu
project=$1
url=http://$(docker port "$project-switch-1" 8081 | head -n 1)

request() { curl -sf -m 2 --retry 90 --retry-delay 1 --retry-all-errors "$@"; }
order() {
  reply=$(request -d "$1" "$url/append")
  echo "$reply" | sed -E "s/.*\"sequence\": *([0-9]+).*/\1 $1/" >>orders
}
owner() { request "$url/" | sed -E "s/.*\"node\": *([0-9]+).*/$project-hv-\1-1/"; }
until_healthy() { docker exec "$project-orchestrator-1" hvc wait --timeout 120 >/dev/null; }

order before

host=$(owner)
docker kill "$host"
order after-kill
docker start "$host"
until_healthy

docker network disconnect "${project}_heartbeat-a" "$host"
order while-disconnected
until_degraded=30
while docker exec "$project-orchestrator-1" hvc status --check >/dev/null && [ $((until_degraded -= 1)) -gt 0 ]; do :; done
docker network connect "${project}_heartbeat-a" "$host"
until_healthy

# A cold start. The switch starts first, and so gets another address.
services=$(for name in switch hv-2 hv-1 array bus-b bus-a; do echo "$project-$name-1"; done)
docker kill $services
docker start $services
order after-cold-start

while read -r number text; do
  request "$url/records?from=$number&limit=1" | grep -q "$text"
done <orders
