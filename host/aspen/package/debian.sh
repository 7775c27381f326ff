#!/usr/bin/env bash
# Builds a Debian package and prints its path. Usage: debian.sh BINARY DIRECTORY
# [DPKG_DEB_OPTION...]
#
# The package contains the binary, the `aspen-sql` beside it, man pages, shell completions and a
# systemd service, which starts only if the data directory has been initialized. NOTICES may name a
# file of third-party licenses.
set -euo pipefail
umask 022
program=$1 directory=$2
shift 2
sql=$(dirname "$program")/aspen-sql
here=$(cd "$(dirname "$0")" && pwd)
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"

install -D -m 755 "$program" "$root/usr/bin/aspen"
strip --strip-debug "$root/usr/bin/aspen"
strip -o "$root/usr/bin/aspen-sql" "$sql"
chmod 755 "$root/usr/bin/aspen-sql"
install -D -m 644 "$here/../../../LICENSE" "$root/usr/share/doc/aspen/copyright"
install -m 644 "$here"/../../../LICENSE-* ${NOTICES:+"$NOTICES"} "$root/usr/share/doc/aspen"
"$program" debug manual "$root/usr/share/man/man1"
gzip -9n "$root"/usr/share/man/man1/*
complete() {
  mkdir -p "$(dirname "$root/usr/share/$2")"
  "$program" debug completions "$1" > "$root/usr/share/$2"
}
complete bash bash-completion/completions/aspen
complete zsh zsh/vendor-completions/_aspen
complete fish fish/vendor_completions.d/aspen.fish

mkdir -p "$root"/usr/lib/{systemd/system,sysusers.d,tmpfiles.d} "$root/DEBIAN"
sed 's|/usr/local/bin|/usr/bin|' "$here/../../../docs/systemd/aspen.service" > "$root/usr/lib/systemd/system/aspen.service"
echo 'u aspen - "Aspen node" /var/lib/aspen' > "$root/usr/lib/sysusers.d/aspen.conf"
echo 'd /var/lib/aspen 0700 aspen aspen' > "$root/usr/lib/tmpfiles.d/aspen.conf"

# The minimum glibc version that the binaries require.
libc=$(objdump -T "$program" "$sql" | grep -o 'GLIBC_2[0-9.]*' | sort -Vu | tail -1)
version=$("$program" --version)
cat > "$root/DEBIAN/control" <<END
Package: aspen
Version: ${version#aspen }
Architecture: $(dpkg --print-architecture)
Maintainer: The developers of Aspen
Depends: libc6 (>= ${libc#GLIBC_}), libgcc-s1, systemd
Section: database
Priority: optional
Description: Key-value store that you program with WebAssembly functions
 A distributed, strictly serializable key-value store. Transaction functions run next to the data,
 deterministically on every replica.
END
cat > "$root/DEBIAN/postinst" <<'END'
#!/bin/sh
set -e
systemd-sysusers aspen.conf
systemd-tmpfiles --create aspen.conf
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
END
chmod 755 "$root/DEBIAN/postinst"
dpkg-deb --root-owner-group "$@" --build "$root" "$directory" | sed -n "s/.* in '\(.*\)'\.$/\1/p"
