use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::*;

/// What the page may weigh, all together.
const BYTES_MAX: usize = 280_000;

#[test]
fn the_page_is_light() {
    let bytes = ASSETS.iter().map(|asset| asset.content.len()).sum::<usize>() + PAGE_WITH_STYLE.len();
    assert!(bytes < BYTES_MAX, "{bytes} bytes");
}

#[test]
fn every_file_is_served_and_every_script_imports_what_is_served() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("assets");
    let files = fs::read_dir(folder).unwrap().map(|file| format!("/{}", file.unwrap().file_name().to_string_lossy()));
    let served: BTreeSet<String> = ASSETS.iter().map(|asset| asset.path.to_owned()).collect();
    let files: BTreeSet<String> = files.filter(|file| file != "/index.html" && file != "/style.css").collect();
    assert_eq!(files, served);
    for asset in ASSETS {
        for line in asset.content.lines().filter(|line| line.starts_with("import ")) {
            let from = line.split("from \"./").nth(1).unwrap().trim_end_matches("\";");
            assert!(served.contains(&format!("/{from}")), "{} imports {from}", asset.path);
        }
    }
}

#[test]
fn nothing_comes_from_elsewhere_and_nothing_is_made_of_markup() {
    let scripts = ASSETS.iter().filter(|asset| asset.path != "/icon.svg").map(|asset| (asset.path, asset.content));
    for (path, content) in scripts.chain([("/index.html", PAGE), ("/style.css", STYLE)]) {
        let words =
            ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", "new Function", "://cdn"];
        for word in words {
            assert!(!content.contains(word), "{} holds {word}", path);
        }
        // A namespace is a name, not a request.
        for (at, _) in content.match_indices("http://") {
            assert!(content[at..].starts_with("http://www.w3.org/2000/svg"), "{} names another server", path);
        }
        assert!(!content.contains("https://"), "{} names another server", path);
    }
}

#[test]
fn the_page_holds_its_style_which_the_policy_names_and_no_script_but_by_name() {
    assert!(!PAGE.contains("<style") && !PAGE.contains(" style=") && !PAGE.contains(" onclick"));
    assert!(PAGE.matches("<script").count() == 1 && PAGE.contains("<script type=\"module\" src="));
    assert_eq!(PAGE.matches(STYLE_LINK).count(), 1);
    assert!(!STYLE.contains("</"), "it would end the element it stands in");
    let (_, rest) = PAGE_WITH_STYLE.split_once("<style>").unwrap();
    let (style, rest) = rest.split_once("</style>").unwrap();
    assert!(!rest.contains("<style") && !rest.contains("style.css"));
    assert_eq!(format!("sha256-{}", STANDARD.encode(digest(&SHA256, style.as_bytes()))), *STYLE_DIGEST);
}
