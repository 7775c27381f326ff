#!/bin/sh
# Loads a small warehouse, runs each transaction and checks the consistency conditions. Requires
# Python 3, and a cluster without this example's tables.
. "$(dirname "$0")/../session.sh"

files=$(mktemp -d)
trap 'rm -rf "$component" "$files"' EXIT
tables="warehouse district customer history new_order orders order_line item stock"
python3 "$directory/populate.py" "$files" --warehouses 2 --percent 1
for table in $tables; do
    "$ASPEN" table import "$table" "$files/$table.csv"
done

"$ASPEN" call tpcc new-order 1 1 7 '[{item: 5, supplier: 1, quantity: 3}]'
"$ASPEN" call tpcc new-order 1 1 7 '[{item: 5, supplier: 2, quantity: 3}]'
refuse 'no such item' new-order 1 1 7 '[{item: 0, supplier: 1, quantity: 3}]'
"$ASPEN" call tpcc payment 1 1 '{warehouse: 1, district: 1, who: last("BARBARBAR")}' 19.99
"$ASPEN" call tpcc payment 1 1 '{warehouse: 2, district: 3, who: id(7)}' 0.01
"$ASPEN" call tpcc order-status 1 1 'id(7)'
expect '[22, 22, 22, 22, 22, 22, 22, 22, 22, 22]' delivery 1 4
expect 0 stock-level 1 1 10

check() { "$ASPEN" sql --json <"$directory/check.sql" 2>&1; }
violations=$(check) || true
[ -z "$violations" ] || { echo "$violations" >&2; exit 1; }
echo "the consistency conditions hold"

# The check notices a payment that only the history has.
sed -n 1,2p "$files/history.csv" |
    "$ASPEN" table import history - --csv --skip id --generate id=1000000
[ "$(check | cut -d , -f 1 | cut -d : -f 2 | xargs)" = "8 9 10" ]
