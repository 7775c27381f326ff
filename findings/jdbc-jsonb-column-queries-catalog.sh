#!/bin/sh
# PostgreSQL's JDBC driver 42.5.5 (Debian 12) with PostgreSQL 18.6: getObject on a jsonb column
# sends queries on pg_type, although jsonb is built in and has a fixed OID. For json, uuid and the
# other common types, it sends none.
#
# A server that speaks the protocol without a catalog therefore works with json, and with getString
# on jsonb, but fails in frameworks that read every column with getObject.
#
# Observed, as the number of statements on pg_type in the server's log for a new connection:
#   json 0, uuid 0, numeric 0, jsonb 2
#
# Exits with 0 if the behavior reproduces. Requires micromamba, a JDK and Debian 12's package lists.
set -eu

directory=$(mktemp -d)
server() { if [ "$(id -u)" = 0 ]; then setpriv --reuid nobody --regid nogroup --clear-groups "$@"; else "$@"; fi; }
trap 'server pg/bin/pg_ctl -sD run/data stop -m immediate || true; rm -rf "$directory"' EXIT
cd "$directory"
chmod 755 .
mkdir run
[ "$(id -u)" != 0 ] || chown nobody run
micromamba create --quiet --yes -p "$PWD/pg" -c conda-forge postgresql=18.6
apt-get download -qq libpostgresql-jdbc-java=42.5.5-0+deb12u1 2> /dev/null
dpkg-deb --extract ./*.deb jdbc

# The driver cannot use a Unix socket, and the role has no privileges.
port=$((20000 + $$ % 10000))
server pg/bin/initdb -NU postgres --auth-local trust --auth-host reject run/data > /dev/null
printf 'local all all trust\nhost all reader 127.0.0.1/32 trust\n' > run/data/pg_hba.conf
server pg/bin/pg_ctl -sD run/data -l run/log \
  -o "-h 127.0.0.1 -p $port -k $PWD/run -c log_statement=all" start
pg/bin/psql -Xq -h "$PWD/run" -p "$port" -U postgres -c 'create role reader login'

cat > Read.java <<'END'
public class Read {
    public static void main(String[] arguments) throws Exception {
        String url = "jdbc:postgresql://127.0.0.1:" + arguments[0] + "/postgres?user=reader";
        try (var connection = java.sql.DriverManager.getConnection(url)) {
            var row = connection.createStatement().executeQuery("select " + arguments[1]);
            row.next();
            row.getObject(1);
        }
    }
}
END
queries() {
  before=$(grep -c pg_type run/log || true)
  java -cp jdbc/usr/share/java/postgresql.jar Read.java "$port" "$1"
  echo $(($(grep -c pg_type run/log || true) - before))
}
seen="json $(queries "'1'::json"), uuid $(queries "gen_random_uuid()")"
seen="$seen, numeric $(queries "1.5"), jsonb $(queries "'1'::jsonb")"
echo "$seen"
[ "$seen" = "json 0, uuid 0, numeric 0, jsonb 2" ]
