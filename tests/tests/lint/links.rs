//! Links between the pages of the documentation.
//!
//! Checks that every internal link points to a file or heading, and that the book includes every
//! page. Out of scope: external links.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Component, Path, PathBuf};

use crate::lint::sources::{assert_none, files, root};

/// The list of the book's pages.
const SUMMARY: &str = "docs/SUMMARY.md";

/// Returns the targets of all links outside code.
fn links(text: &str) -> Vec<String> {
    let mut found = vec![];
    for block in text.split("```").step_by(2) {
        for code in block.split('`').step_by(2) {
            let rest = code.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
            found.extend(rest.map(|(target, _)| target.to_string()));
        }
    }
    found.retain(|target| !target.contains("://"));
    found
}

/// Returns a page's heading anchors, as Markdown renderers generate them.
fn anchors(text: &str) -> BTreeSet<String> {
    let headings = text.split("```").step_by(2).flat_map(str::lines);
    let headings = headings.filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| -> String {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|it| it.is_alphanumeric() || matches!(it, '-' | '_')).collect()
    };
    headings.map(anchor).collect()
}

/// Resolves a link on `page` to a path relative to the repository root.
fn target(page: &str, link: &str) -> PathBuf {
    let mut path = Path::new(page).parent().unwrap_or(Path::new("")).to_path_buf();
    for part in Path::new(link).components() {
        match part {
            Component::ParentDir => drop(path.pop()),
            part => path.push(part),
        }
    }
    path
}

fn check(page: &str, text: &str, read: &dyn Fn(&Path) -> Option<String>) -> Vec<String> {
    let is_broken = |link: &String| {
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let there = if file.is_empty() { PathBuf::from(page) } else { target(page, file) };
        let Some(found) = read(&there) else { return true };
        !anchor.is_empty() && !anchors(&found).contains(anchor)
    };
    let broken = links(text).into_iter().filter(is_broken);
    broken.map(|link| format!("{page}: {link} leads nowhere")).collect()
}

#[test]
fn every_link_resolves() {
    let read = |path: &Path| {
        let path = root().join(path);
        // A directory has no headings.
        path.exists().then(|| fs::read_to_string(path).unwrap_or_default())
    };
    let pages = files(".md");
    assert!(pages.len() > 20, "the pages are found");
    assert_none(pages.iter().flat_map(|it| check(&it.path, &it.text, &read)).collect());
}

#[test]
fn book_lists_every_page() {
    let pages = files(".md");
    let summary = pages.iter().find(|page| page.path == SUMMARY).unwrap();
    let listed: BTreeSet<_> = links(&summary.text).iter().map(|it| target(SUMMARY, it)).collect();
    let is_missing = |path: &&str| *path != SUMMARY && !listed.contains(Path::new(path));
    let missing = pages.iter().map(|page| &*page.path).filter(is_missing);
    assert_none(missing.map(|path| format!("{SUMMARY} lacks {path}")).collect());
}

#[test]
fn broken_links_are_found() {
    let read = |path: &Path| (path == Path::new("b.md")).then(|| "# It's a `B`!\n".to_string());
    let text = "[a](../b.md#its-a-b) [b](../b.md#c) `[c](c)` [d](d.md)\n```\n[e](e)\n```\n";
    let found = check("docs/a.md", text, &read);
    let nowhere = |link: &str| format!("docs/a.md: {link} leads nowhere");
    assert_eq!(found, [nowhere("../b.md#c"), nowhere("d.md")]);
}
