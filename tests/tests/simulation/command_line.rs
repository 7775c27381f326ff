//! The simulator's command line: errors, replay hints and the release sweep.

use std::fs;
use std::process::Command;

use super::{SIM, Simulator};

/// Returns a command's exit code and all of its output.
fn run(command: &mut Command, args: &str) -> (Option<i32>, String) {
    let output = command.args(args.split(' ')).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn simulation_rejects_unknown_arguments() {
    for args in [&["run", "--bug", "none", "1"][..], &["run", "--workload", "chess", "1"]] {
        let output = Command::new(SIM).args(args).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{args:?}");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(said.contains("no bug") || said.contains("is not one of"), "{said}");
    }
}

#[test]
fn simulation_replay_hint_reproduces_the_failure() {
    let mut sweep = Command::new(SIM);
    sweep.args(["sweep", "--components"]).arg(Simulator::build().components);
    let (code, said) = run(&mut sweep, "--jobs 1 --first --bug short-scan --workload numbers");
    assert_eq!(code, Some(1), "{said}");
    let after = |text| said.split_once(text).unwrap().1.lines().next().unwrap();
    let (code, replayed) = run(&mut Command::new(SIM), after("replay: cargo sim "));
    assert!(code == Some(101) && replayed.contains(after("FAILS: ")), "{replayed}");
}

#[test]
fn simulation_release_sweep_resumes_and_remembers_failures() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let git = |args: &str| {
        // Fixed dates give a fixed commit, and so fixed seeds.
        let mut git = Command::new("git");
        git.envs(["GIT_AUTHOR_DATE", "GIT_COMMITTER_DATE"].map(|name| (name, "1700000000 +0000")));
        git.env("GIT_CONFIG_GLOBAL", "/dev/null").current_dir(root);
        let (code, said) = run(&mut git, &format!("-c user.name=a -c user.email=a@b {args}"));
        assert_eq!(code, Some(0), "{said}");
        said
    };
    let release = |seeds: u32, code: i32, text: &str| {
        let ended = run(Command::new(SIM).current_dir(root), &format!("release --seeds {seeds}"));
        assert!(ended.0 == Some(code) && ended.1.contains(text), "{ended:?}");
    };
    let page = root.join("docs/internals/release-sweep.md");
    fs::create_dir_all(page.parent().unwrap()).unwrap();
    fs::write(&page, "# Method\n").unwrap();
    fs::write(root.join(".gitignore"), "target").unwrap();
    fs::create_dir(root.join("release")).unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../release/commit");
    fs::copy(script, root.join("release/commit")).unwrap();
    git("init");
    git("commit --allow-empty -m empty");
    git("add .");
    release(1, 2, "first commit");
    git("commit -m first");
    release(1, 0, "1 of 1 seeds remain");

    let commit = git("rev-parse --short=12 HEAD");
    // Committing the page does not restart the sweep.
    git("commit --all -m results");
    let results = root.join(format!("target/sweep/{}.jsonl", commit.trim()));
    let record = fs::read_to_string(&results).unwrap();
    fs::write(&results, format!("{record}{}", &record[..20])).unwrap();
    release(2, 0, "1 of 2 seeds remain");
    let written = fs::read_to_string(&page).unwrap();
    assert!(written.starts_with("# Method") && written.contains("| None | 2 |"), "{written}");
    assert_eq!(written.matches(commit.trim()).count(), 1);

    let first = &serde_json::from_str::<serde_json::Value>(&record).unwrap()[0];
    let failure = serde_json::json!({ "run": first, "is_finished": true, "what": "lost write" });
    fs::write(&results, serde_json::json!([first, { "Err": failure }]).to_string()).unwrap();
    release(1, 1, "FAILS: lost write");
    assert_eq!(fs::read_to_string(&page).unwrap(), written);
}
