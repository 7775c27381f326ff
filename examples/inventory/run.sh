#!/bin/sh
# Sells, releases and expires reservations, including on a timer. See ../session.sh.
. "$(dirname "$0")/../session.sh"

expect '{free: 10, reserved: 0, sold: 0}' restock "$tag" 10
expect TIME reserve "$tag" order-1 3 60000
expect TIME reserve "$tag" order-1 3 60000
expect TIME reserve "$tag" order-2 4 60000
refuse '4 requested, 3 available' reserve "$tag" order-3 4 60000
expect '{free: 3, reserved: 4, sold: 3}' confirm "$tag" order-1
expect true release "$tag" order-2
expect '{free: 7, reserved: 0, sold: 3}' show "$tag"

expect TIME reserve "$tag" order-4 7 300
sleep 0.5
refuse 'the reservation for order-4 has expired' confirm "$tag" order-4
expect TIME reserve "$tag" order-5 7 60000
expect '{free: 0, reserved: 0, sold: 10}' confirm "$tag" order-5

# The timer run releases the expired reservation, so the next call finds nothing to do.
expect '{free: 5, reserved: 0, sold: 10}' restock "$tag" 5
expect TIME reserve "$tag" order-6 5 300
"$ASPEN" function timer set "$name" "{$tag}" give-back "$tag" --in 1s --every 1m
until "$ASPEN" function timer list | grep "^{$tag}: .* 1 runs, last returned"; do sleep 0.2; done
"$ASPEN" function timer cancel "$name" "{$tag}"
expect 0 give-back "$tag"
expect '{free: 5, reserved: 0, sold: 10}' show "$tag"
echo 'inventory: as expected'
