//! Links between pages lead somewhere: to a file that is there, and to a heading that the page has.

use crate::claims::append_sources;
use crate::{pages, pages_in, root};

/// A heading's name as Markdown's renderers make it.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = text.chars().filter(|one| one.is_alphanumeric() || " -_".contains(*one));
    kept.map(|one| if one == ' ' { '-' } else { one }).collect()
}

/// Targets of `[text](target)` that are no addresses of the web.
fn targets(text: &str) -> Vec<&str> {
    let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    links.filter(|target| !target.contains("://")).collect()
}

fn complaints(page: &str, text: &str) -> Vec<String> {
    let folder = root().join(page).parent().unwrap().to_owned();
    let mut complaints = Vec::new();
    for target in targets(text) {
        let (file, heading) = target.split_once('#').unwrap_or((target, ""));
        let path = if file.is_empty() { root().join(page) } else { folder.join(file) };
        let is_there = path.exists();
        let has_heading = heading.is_empty()
            || std::fs::read_to_string(&path)
                .unwrap_or_default()
                .lines()
                .any(|line| line.starts_with('#') && anchor(line) == heading);
        if !is_there || !has_heading {
            complaints.push(format!("{page}: nothing is at {target}"));
        }
    }
    complaints
}

#[test]
fn links_between_pages_lead_somewhere() {
    let mut found = Vec::new();
    for page in [".", "docs", "docs/contributing", "bench", "tests"].into_iter().flat_map(pages_in) {
        found.extend(complaints(&page, &std::fs::read_to_string(root().join(&page)).unwrap()));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn the_links_in_released_and_current_messages_lead_somewhere() {
    let mut sources = String::new();
    for name in ["backup", "broker", "cdc", "client", "console", "pillion"] {
        append_sources(&root().join(name).join("src"), &mut sources);
    }
    let is_in_link = |character: char| character.is_ascii_alphanumeric() || "/-.#".contains(character);
    let paths = sources.split("docs/").skip(1).filter_map(|rest| rest.split(|character| !is_in_link(character)).next());
    let current: Vec<&str> = paths.filter(|path| path.contains(".md")).map(|path| path.trim_end_matches('.')).collect();
    assert!(current.len() > 20, "only {} links were found", current.len());

    let links: String = current.iter().map(|target| format!("[link](docs/{target})")).collect();
    assert_eq!(complaints("README.md", &links), [""; 0]);
}

#[test]
fn the_readme_leads_to_every_page() {
    let readme = std::fs::read_to_string(root().join("README.md")).unwrap();
    let missing: Vec<_> =
        pages().into_iter().filter(|page| page != "README.md" && !readme.contains(&format!("]({page}"))).collect();
    assert!(missing.is_empty(), "README.md has no link to {missing:?}");
}

#[test]
fn a_link_that_leads_nowhere_is_found() {
    assert_eq!(
        complaints("docs/storage.md", "[a](nowhere.md) [b](#no-heading) [c](storage.md#files) [d](https://x/y)").len(),
        2
    );
}
