#!/bin/sh
# Three orders; the worker is killed and started again. See ../session.sh.
. "$(dirname "$0")/../session.sh"

ticket=${ASPEN_CONNECT:-.aspen}/ticket
start() {
    if [ -n "${OUTBOX_WORKER:-}" ]; then
        "$OUTBOX_WORKER" "$tag" "$ticket" &
    else
        cargo run --quiet --package outbox --bin outbox-worker -- "$tag" "$ticket" &
    fi
    worker=$!
    trap 'kill -9 "$worker" 2> /dev/null; rm -f "$component"' EXIT
}

expect 1 order "$tag" tea
expect 2 order "$tag" milk
start
sleep 1
kill -9 "$worker"
expect 3 order "$tag" sugar
start
# The first worker's claim expires one second after its last heartbeat.
sleep 4
expect '{ordered: 3, delivered: 3}' report "$tag"
echo 'outbox: as expected'
