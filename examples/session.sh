# Helpers sourced by each example's run.sh to build, upload and call a function.
#
# Requires a running cluster: run `aspen dev --nodes 3` in this directory, or set ASPEN_CONNECT.
# `aspen` must be on PATH, or set ASPEN. Each run uses a unique tag, so scripts can be rerun. The
# script fails on the first unexpected result.
set -eu

ASPEN=${ASPEN:-aspen}
directory=$(cd "$(dirname "$0")" && pwd)
name=$(basename "$directory")
tag="run-$(date +%s)-$$"

component=$(mktemp)
trap 'rm -f "$component"' EXIT
if [ -x "$directory/build.sh" ]; then
    "$directory/build.sh" "$component"
else
    "$ASPEN" build "$directory" -o "$component"
fi
"$ASPEN" upload "$component" --name "$name"

# expect RESULT FUNCTION ARGUMENT...: the call must return RESULT. TIME matches any timestamp.
expect() {
    compare 0 "$@"
}

# refuse ERROR FUNCTION ARGUMENT...: the function returns this error.
refuse() {
    error=$1
    shift
    compare 6 "aspen: the function returned an error: $error" "$@"
}

# fail CAUSE FUNCTION ARGUMENT...: the call must fault with CAUSE.
fail() {
    cause=$1
    shift
    compare fault "aspen: the function failed: $cause" "$@"
}

# compare CODE TEXT FUNCTION ARGUMENT...: calls the function and checks its output.
compare() {
    wanted="exit code $1: $2"
    shift 2
    printf '%s\n' "$name $*"
    code=0
    text=$("$ASPEN" call "$name" "$@" 2>&1) || code=$?
    printf '    %s\n' "$text"
    case "$wanted" in *"code fault"*) [ "$code" = 0 ] || code=fault ;; esac
    result="exit code $code: $(printf '%s' "$text" | sed -E 's/\b1[0-9]{12}\b/TIME/g')"
    if [ "$result" != "$wanted" ]; then
        printf 'unexpected result from %s:\n  actual   %s\n  expected %s\n' \
            "$name" "$result" "$wanted" >&2
        exit 1
    fi
}
