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

"$ASPEN" build "$directory" -o "$work/shop.wasm"
"$ASPEN" upload "$work/shop.wasm" --name shop

"$ASPEN" call shop restock "$item" 500 2

export HOLD_MS=3600000
case ${1:-} in
    python) "${PYTHON:-python3}" -m uvicorn --app-dir "$directory" --port 0 \
        server:app > "$work/log" 2>&1 & ;;
    node) PORT=0 node "${SHOP:-$directory/server.js}" > "$work/log" 2>&1 & ;;
    *) echo "usage: $0 python|node" >&2; exit 2 ;;
esac
service=$!
until address=$(grep -o 'http://127.0.0.1:[0-9]*' "$work/log"); do
    kill -0 "$service" || { cat "$work/log" >&2; exit 1; }
    sleep 0.1
done

# expect STATUS BODY METHOD PATH KEY: checks a response. TIME matches any timestamp, and ANY
# matches any body.
expect() {
    expected="$1 $2"
    status=$(curl -s -o "$work/body" -w '%{http_code}' -X "$3" \
        -H "Idempotency-Key: ${5:+$item-$5}" "$address/carts/$item$4")
    got="$status $(sed -E 's/\b1[0-9]{12}\b/TIME/g' "$work/body")"
    printf '%s\n    %s\n' "$3 /carts/$item$4 $5" "$got"
    if [ "$got" != "$expected" ] && [ "$status ANY" != "$expected" ]; then
        printf 'expected %s\n' "$expected" >&2
        cat "$work/log" >&2
        exit 1
    fi
}

hold() {
    printf '{"item":"%s","cart":"%s","units":%s,"expires":TIME}' "$item" "$item" "$1"
}
receipt=$(printf '{"cart":"%s","number":1,"cents":500}' "$item")

expect 400 ANY POST "/items/$item" ''
expect 200 "$(hold 1)" POST "/items/$item" a
expect 200 "$(hold 1)" POST "/items/$item" a
expect 200 "$(hold 2)" POST "/items/$item" b
expect 409 "{\"error\":\"$item is sold out\"}" POST "/items/$item" c
expect 200 2 DELETE "/items/$item" d
expect 200 "$(hold 1)" POST "/items/$item" e
expect 422 ANY POST /checkout e
expect 200 "$receipt" POST /checkout f
expect 200 "$receipt" POST /checkout f
expect 409 '{"error":"the cart is empty"}' POST /checkout g

mkfifo "$work/events"
curl -sN "$address/products" > "$work/events" &
read -r event < "$work/events"
kill $! 2> /dev/null || true
echo "$event" | grep -F "$item"'","cents":500,"free":1,"held":0,"sold":1}'
echo "shop ($1): all checks passed"
