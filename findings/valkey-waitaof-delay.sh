#!/bin/sh
# Valkey 9.1.0: a pipelined write and WAITAOF can take a second despite `appendfsync always`.
#
# The likely cause: a replica that reads the write and the request for its offsets together answers
# before it syncs, and does not report again until its next periodic acknowledgment.
# Expected: WAITAOF returns about one fsync after the replica receives the write.
# Workaround: send WAIT before WAITAOF.
#
# Exits with 0 if the problem reproduces. Requires micromamba and python3.
set -eu

directory=$(mktemp -d) servers=
trap 'kill -9 $servers; rm -rf "$directory"' EXIT
cd "$directory"
micromamba create --quiet --yes -p "$PWD/valkey" -c conda-forge valkey-server=9.1.0
start() {
  mkdir "$1"
  valkey/bin/valkey-server --dir "$1" --port "$@" --bind 127.0.0.1 --save '' --appendonly yes \
    --appendfsync always --repl-diskless-sync-delay 0 > /dev/null &
  servers="$servers $!"
}
start 16391
start 16392 --replicaof 127.0.0.1 16391
sleep 3
python3 - <<'END'
import socket, time
server = socket.create_connection(("127.0.0.1", 16391), 30)
def seconds(wait):
    begun = time.monotonic()
    for _ in range(20):
        server.sendall(b"SET key value\r\n" + wait + b"WAITAOF 1 1 0\r\n")
        reply = b""
        while not reply.endswith(b"*2\r\n:1\r\n:1\r\n"):
            reply += server.recv(100) or exit("connection closed")
    return time.monotonic() - begun
_, both, alone = map(seconds, [b"WAIT 1 0\r\n", b"WAIT 1 0\r\n", b""])
print(f"20 writes: {alone:.2f} s with WAITAOF, {both:.2f} s with WAIT and WAITAOF")
assert alone > max(1, 5 * both)
END
