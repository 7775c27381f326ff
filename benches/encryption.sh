#!/usr/bin/env bash
# Measures the cost of encryption in SQLite by running SQLCipher with and without a key. Uses one
# million records, 4 KiB pages and a 16 MiB cache. Requires the Debian package `sqlcipher`.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT

# run plain|encrypted SQL. A raw key avoids the cost of key derivation.
run() {
  local key=
  [ "$1" = plain ] || key="PRAGMA key = \"x'$(printf '%064d' 7)'\"; PRAGMA cipher_page_size = 4096;"
  sqlcipher -bail "$directory/$1" "$key PRAGMA page_size = 4096; PRAGMA cache_size = -16384;
    PRAGMA journal_mode = wal; $2" > /dev/null
}
numbers() { echo "WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n LIMIT $1)"; }
scattered="printf('key-%012d', i * 618033 % 1000000)"

echo "SQLCipher $(sqlcipher :memory: 'PRAGMA cipher_version'), seconds of CPU (user + system)"
for kind in plain encrypted; do
  run $kind "CREATE TABLE kv (key PRIMARY KEY, value) WITHOUT ROWID;
    $(numbers 1000000) INSERT INTO kv SELECT printf('key-%012d', i), randomblob(100) FROM n;"
done
for _ in 1 2 3; do
  for kind in plain encrypted; do
    TIMEFORMAT="$kind: 100,000 reads %U + %S"
    time run $kind "$(numbers 100000)
      SELECT sum((SELECT length(value) FROM kv WHERE key = $scattered)) FROM n;"
    TIMEFORMAT="$kind: a flush of 30,000 keys %U + %S"
    time run $kind "$(numbers 30000)
      UPDATE kv SET value = randomblob(100) WHERE key IN (SELECT $scattered FROM n);"
  done
done
