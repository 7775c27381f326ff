#!/bin/sh
# Runs each function of the forum. Requires a cluster without this example's tables. See
# ../session.sh.
. "$(dirname "$0")/../session.sh"

# lists TEXT FIELD FUNCTION ARGUMENT...: the values of a field in the result must be TEXT.
lists() {
    wanted=$1
    field=$2
    shift 2
    found=$("$ASPEN" query forum "$@" | grep -Eo "\b$field: [^,}]+" | cut -d ' ' -f 2- | xargs)
    printf '%s\n    %s: %s\n' "forum $*" "$field" "$found"
    [ "$found" = "$wanted" ] || { echo "expected $wanted" >&2; exit 1; }
}

expect '' join 1 ada
expect '' join 2 ben
expect '' join 3 cy
refuse 'the name ada is taken' join 4 ada
expect '' create-board rust Rust
expect '' create-board tea Tea

expect 1 start-thread rust 1 Lifetimes '["help", "new"]' first
expect 1 start-thread tea 2 Oolong '["new"]' second
expect 2 start-thread rust 3 Traits '["help"]' third
expect 2 reply rust 1 2 fourth
refuse 'there is no thread 9' reply rust 9 2 lost
expect 1 vote rust 1 2
expect 2 vote rust 1 3

lists 'Traits Oolong Lifetimes' title newest-threads 2 0
lists 'false false true' has-voted newest-threads 2 0
lists '0 2' votes newest-threads 2 1
lists 'Traits Oolong Lifetimes' title labeled-threads 2 '["help", "new"]'
expect '' edit-thread tea 1 none 'some(["green"])'
lists 'green help new' label labels
lists '1 2 1' count labels
lists 'first fourth' body read-thread rust 1 none

expect '' subscribe 3 1
expect '' subscribe 3 2
expect 1 subscribers 2
lists 'fourth second first' body feed 3

expect true delete-thread rust 1
lists second body feed 3
lists 2 total newest-threads 2 0
echo 'forum: as expected'
