#!/bin/sh
# Copies the routing directives of a WIT file into a component that `aspen build` did not compile.
# Usage: declare-routing.sh WIT COMPONENT
#
# They go in the custom section `aspen:routing`; see docs/design/routing.md.
set -eu

lines=$(awk '/^ *\/\/\/ @/ { $1 = ""; words = words $0 }
    $1 == "export" && words { sub(":", "", $2); print $2 words; words = "" }' "$1")
# The section's size is in LEB128, and includes its name and the name's length.
size=$((${#lines} + 14))
size=$(printf '\\0%o\\0%o' $((size % 128 + 128)) $((size / 128)))
printf '\000%b\015aspen:routing%s' "$size" "$lines" >>"$2"
