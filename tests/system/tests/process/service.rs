//! Installs the Debian package, and checks the systemd unit with systemd's offline tools.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::documents::{PRELUDE, checked};
use crate::process::server::{ASPEN, guests, path, reported, require, require_program};

const UNIT: &str = include_str!("../../../../docs/systemd/aspen.service");

/// Installs the package on a throwaway copy of the file system and runs CLI commands against a node
/// started with the systemd unit's command.
const INSTALL: &str = r#"
mount -t tmpfs tmpfs "$1"
mkdir "$1/upper" "$1/work" "$1/root"
mount -t overlay overlay -o "lowerdir=/,upperdir=$1/upper,workdir=$1/work" "$1/root"
mount -t proc proc "$1/root/proc"
mount --bind /dev "$1/root/dev"
cp "$2" "$1/root/aspen.deb"
cp -r "$3" "$1/root/session"
exec chroot "$1/root" sh -euc '
  # The triggers of other packages read every manual page of this machine.
  dpkg --no-triggers --install /aspen.deb > /dev/null
  as_aspen="setpriv --reuid aspen --regid aspen --clear-groups"
  $as_aspen aspen node --data /var/lib/aspen/node --init > /tmp/ready &
  until grep -q ready /tmp/ready; do sleep 0.1; done
  kill $! && wait $! && rm /tmp/ready
  $as_aspen $(sed -n s/^ExecStart=//p /usr/lib/systemd/system/aspen.service) > /tmp/ready &
  until grep -qs ready /tmp/ready; do kill -0 $!; sleep 0.1; done
  export ASPEN_CONNECT=/var/lib/aspen/node
  cd /session && bash tour.sh >&2
  test "$(aspen sql statement)" = "sql statement"
  aspen get greeting && echo
  stat --format "%U %a" /var/lib/aspen/node
  zcat /usr/share/man/man1/aspen-node.1.gz | grep -c "^.SH"
  dpkg --no-triggers --remove aspen > /dev/null
  test ! -e /usr/bin/aspen
'
"#;

/// Returns a directory containing the CLI tour, from the first write through the backup, and a
/// build of the function that the tour uses.
fn session(directory: &Path) -> PathBuf {
    let session = directory.join("session");
    std::fs::create_dir(&session).unwrap();
    for verb in ["new", "build"] {
        let mut aspen = Command::new(ASPEN);
        let done = aspen
            .args([verb, "counter"])
            .env("ASPEN_TARGET_DIR", guests())
            .current_dir(&session)
            .output()
            .unwrap();
        assert!(done.status.success(), "{done:?}");
    }
    let lines = include_str!("../../../../docs/guides/command-line.md")
        .lines()
        .skip_while(|line| !line.starts_with("aspen put"));
    let lines = lines.take_while(|line| !line.starts_with("aspen backup"));
    let builds = |line: &&str| {
        ["aspen new", "aspen test", "aspen build"].iter().any(|it| line.starts_with(it))
    };
    let script: String = lines.filter(|line| !builds(line)).map(checked).collect();
    std::fs::write(session.join("tour.sh"), [PRELUDE, &script].concat()).unwrap();
    session
}

#[test]
fn process_debian_package_installs_a_working_node() {
    require_program("dpkg-deb");
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join("root");
    std::fs::create_dir(&root).unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../host/aspen/package/debian.sh");
    // `echo` stands in for `aspen-sql`, which is large. `release/verify.py` tests the real one.
    let binary = directory.path().join("aspen");
    symlink(ASPEN, &binary).unwrap();
    symlink("/bin/echo", directory.path().join("aspen-sql")).unwrap();
    // Skip compression, which would take most of the test's time.
    let made =
        Command::new(script).args([path(&binary), path(directory.path()), "-Znone"]).output();
    let (code, package, errors) = reported(made.unwrap());
    assert_eq!((code, &errors[..]), (0, ""));
    let alone = ["--mount", "--pid", "--fork", "--kill-child"];
    require(Command::new("unshare").args(alone).arg("true").status().unwrap().success(), "root");
    let mut install = Command::new("unshare");
    install.args(alone).args([
        "sh",
        "-euc",
        INSTALL,
        "sh",
        path(&root),
        &package,
        path(&session(directory.path())),
    ]);
    let (code, said, errors) = reported(install.output().unwrap());
    assert_eq!(code, 0, "{said}{errors}");
    let said: Vec<&str> = said.lines().collect();
    assert!(matches!(said[..], ["hi", "aspen 700", _]), "{said:?} {errors}");
}

#[test]
fn process_systemd_unit_is_valid_and_hardened() {
    require_program("systemd-analyze");
    let directory = tempfile::tempdir().unwrap();
    let unit = directory.path().join("aspen.service");
    // `systemd-analyze` requires the binary named in the unit to exist.
    std::fs::write(&unit, UNIT.replace("/usr/local/bin/aspen", ASPEN)).unwrap();
    let analyze = |args: &[&str]| {
        reported(Command::new("systemd-analyze").args(args).arg(path(&unit)).output().unwrap())
    };
    let verified = analyze(&["verify"]);
    assert_eq!(verified, (0, String::new(), String::new()));
    // Scores range from 0 to 100; most services on a fresh Debian score above 90.
    let (code, report, errors) = analyze(&["security", "--offline=true", "--threshold=20"]);
    assert_eq!(code, 0, "{report}{errors}");
}
