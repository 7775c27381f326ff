#!/bin/sh
# Tests the service over HTTP. Usage: run.sh python|node
#
# Requires a running cluster and `aspen` (see ../session.sh), curl, and the packages in README.md.
set -eu

ASPEN=${ASPEN:-aspen}
directory=$(cd "$(dirname "$0")" && pwd)
item="lamp-$(date +%s)-$$"
work=$(mktemp -d)
service=
trap '[ -z "$service" ] || kill "$service"; rm -r "$work"' EXIT

"$ASPEN" build "$directory/../inventory" -o "$work/inventory.wasm"
"$ASPEN" upload "$work/inventory.wasm" --name inventory

case ${1:-} in
    python) "${PYTHON:-python3}" -m uvicorn --app-dir "$directory" --port 0 \
        shop:app > "$work/log" 2>&1 & ;;
    node) PORT=0 node "${SHOP:-$directory/shop.js}" > "$work/log" 2>&1 & ;;
    *) echo "usage: $0 python|node" >&2; exit 2 ;;
esac
service=$!
until address=$(grep -o 'http://127.0.0.1:[0-9]*' "$work/log"); do
    kill -0 "$service" || { cat "$work/log" >&2; exit 1; }
    sleep 0.1
done

# expect STATUS BODY METHOD PATH [JSON]: checks a response. TIME matches any timestamp.
expect() {
    expected="$1 $2"
    status=$(curl -s -o "$work/body" -w '%{http_code}' -X "$3" \
        -H 'content-type: application/json' ${5:+-d "$5"} "$address/items/$item$4")
    got="$status $(sed -E 's/\b1[0-9]{12}\b/TIME/g' "$work/body")"
    printf '%s\n    %s\n' "$3 /items/$item$4 ${5:-}" "$got"
    if [ "$got" != "$expected" ]; then
        printf 'expected %s\n' "$expected" >&2
        cat "$work/log" >&2
        exit 1
    fi
}

expect 200 '{"free":0,"reserved":0,"sold":0}' GET ''
expect 200 '{"free":10,"reserved":0,"sold":0}' POST /stock '{"units":10}'
expect 200 '{"until":TIME}' PUT /orders/1 '{"units":7}'
expect 200 '{"until":TIME}' PUT /orders/1 '{"units":7}'
expect 409 '{"error":"4 requested, 3 available"}' PUT /orders/2 '{"units":4}'
expect 200 '{"free":3,"reserved":0,"sold":7}' PUT /orders/1/payment
expect 200 '{"until":TIME}' PUT /orders/3 '{"units":3}'
expect 200 '{"released":true}' DELETE /orders/3
expect 200 '{"free":3,"reserved":0,"sold":7}' GET ''
echo "shop ($1): all checks passed"
