//! The documentation's commands run as they stand there: each page's in order, on pillions and a Postgres of its own.
//!
//! What cannot run here is marked in the page, in a comment that its readers do not see, with the reason; a command that
//! is neither run nor marked fails the test. Each page is a test, such as `pages::storage`.

#![allow(clippy::unwrap_used)]

mod claims;
mod links;
mod output;
mod page;
mod stage;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use self::page::{Content, Part, Way};
use self::stage::Stage;

/// So long does a table's command run that does not end by itself.
const RUNS_ON: Duration = Duration::from_secs(1);
/// Commands of tables that serve, follow or watch until they are ended.
const RUN_ON: [&str; 6] =
    ["pillion run", "pillion broker", "pillion cdc", "pillion dev", "pillion consume", "pillion status --watch"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The Markdown files directly in a folder, as paths from the repository's root.
fn pages_in(folder: &str) -> Vec<String> {
    let listed = std::fs::read_dir(root().join(folder)).unwrap();
    let names = listed.map(|entry| format!("{folder}/{}", entry.unwrap().file_name().to_string_lossy()));
    names.filter(|name| name.ends_with(".md")).collect()
}

/// The manual: README.md and the pages in docs/.
fn pages() -> Vec<String> {
    let mut pages = pages_in("docs");
    pages.push("README.md".to_owned());
    pages.sort();
    pages
}

/// Declares a test for each page.
macro_rules! page_tests {
    ($($page:ident)*) => {
        const TESTED_PAGES: &[&str] = &[$(stringify!($page)),*];

        mod pages {
            $(
                #[tokio::test(flavor = "multi_thread")]
                async fn $page() -> anyhow::Result<()> {
                    super::run_page(&super::path_of(stringify!($page))).await
                }
            )*
        }
    };
}

page_tests! {
    readme backups clients commands comparison configuration connector debezium deployment django erasure failover go
    guarantees installation java kafka limits monitoring node operations other_setups outbox own_outbox own_worker
    performance postgres project python queues redelivery replica_sets saga security services storage subscriptions
    tables tested testing timeline tracing troubleshooting without_a_project workers
}

fn path_of(test: &str) -> String {
    if test == "readme" { "README.md".to_owned() } else { format!("docs/{}.md", test.replace('_', "-")) }
}

/// The parts of a page that are not marked as `not run`.
fn parts_to_run(page: &str) -> Result<Vec<Part>> {
    let mut parts = match page::parts(&std::fs::read_to_string(root().join(page))?) {
        Ok(parts) => parts,
        Err(complaints) => bail!("{page}: {}", complaints.join("\n")),
    };
    parts.retain(|part| {
        !matches!(&part.content, Content::Script(_, Way::NotRun(_)) | Content::Session(_, Way::NotRun(_)))
    });
    Ok(parts)
}

#[test]
fn every_page_has_a_test_and_its_commands_are_found() -> Result<()> {
    let mut tested: Vec<String> = TESTED_PAGES.iter().map(|test| path_of(test)).collect();
    tested.sort();
    assert_eq!(tested, pages(), "update the list in `page_tests!`");
    let mut commands = 0;
    for page in pages() {
        for part in parts_to_run(&page)? {
            commands += match part.content {
                Content::Hidden(_) | Content::Serve(..) | Content::Stop => 0,
                Content::Script(..) => 1,
                Content::Session(session, _) => session.len(),
                Content::Table(table) => table.len(),
            };
        }
    }
    ensure!(commands > 80, "only {commands} commands are run: does the test still find them?");
    Ok(())
}

async fn run_page(page: &str) -> Result<()> {
    let parts = parts_to_run(page)?;
    let mut stage = Stage::open(&format!("{parts:?}")).await?;
    for part in &parts {
        run_part(&part.content, &mut stage).await.with_context(|| format!("{page}, line {}", part.line))?;
    }
    stage.close().await
}

async fn run_part(content: &Content, stage: &mut Stage) -> Result<()> {
    match content {
        Content::Hidden(script) => expect(stage, script, None, 0).await.map(drop),
        Content::Serve(host, script) => stage.start(script, host, "/readyz?part=broker").await,
        Content::Stop => stage.stop().await,
        Content::Script(script, Way::GoesOn) => stage.start(script, "", "/readyz").await,
        Content::Script(script, Way::Until(text)) => {
            for command in script.lines() {
                stage.run_until(command, text).await.with_context(|| command.to_owned())?;
            }
            Ok(())
        }
        Content::Script(script, Way::By(program)) => expect(stage, script, Some(program), 0).await.map(drop),
        Content::Script(script, Way::ToTheEnd(code)) => expect(stage, script, None, *code).await.map(drop),
        Content::Session(session, way) => {
            let Way::ToTheEnd(last) = way else { bail!("a `console` runs to its end, or not at all") };
            for (index, (command, shown)) in session.iter().enumerate() {
                let code = if index + 1 == session.len() { *last } else { 0 };
                // Some warnings are logged only if a step is slow.
                let printed = expect(stage, &format!("export PILLION_LOG=error\n{command}"), None, code).await?;
                ensure!(
                    output::is_as_shown(shown, &printed),
                    "{command}\nprints, other than the page shows,\n{printed}"
                );
            }
            Ok(())
        }
        Content::Table(commands) => {
            for command in commands {
                let text = if RUN_ON.iter().any(|one| command.starts_with(one)) && !command.contains("--exit-at-end") {
                    // Whoever follows would not end: it is given some time to fail.
                    let seconds = RUNS_ON.as_secs();
                    format!(
                        "code=0; timeout -s TERM {seconds} {command} || code=$?; [[ $code == 0 || $code == 124 || $code == 130 ]]"
                    )
                } else {
                    command.clone()
                };
                expect(stage, &text, None, 0).await?;
            }
            Ok(())
        }
        Content::Script(_, Way::NotRun(_)) => Ok(()),
    }
}

/// Runs a script to its end, which must be with this code; tells what it printed.
async fn expect(stage: &Stage, script: &str, program: Option<&str>, code: i32) -> Result<String> {
    let ended = stage.run(script, program).await.with_context(|| script.to_owned())?;
    ensure!(ended.code == Some(code), "{script}\nended with {:?} instead of {code}:\n{}", ended.code, ended.printed);
    Ok(ended.printed)
}

#[test]
fn a_command_that_is_neither_run_nor_marked_is_found() {
    for text in [
        "Text\n\n    pillion topic list\n",
        "Text\n\n```\npillion topic list\n```\n",
        "Text\n\n```text\n$ curl -s localhost:9180/readyz\n```\n",
        "Text\n\n    OTEL_SERVICE_NAME=a pillion run\n",
        "<!-- not run: no block -->\nText\n",
        "<!-- run: for ever -->\n```sh\npillion run\n```\n",
        "```console\npillion topic list\n```\n",
    ] {
        assert_eq!(page::parts(text).unwrap_err().len(), 1, "{text}");
    }
    for text in
        ["Text\n\n    pillions are seats\n", "Text\n    pillion in a line that goes on\n", "```rust\nmake();\n```\n"]
    {
        assert_eq!(page::parts(text).unwrap(), [], "{text}");
    }
    let text = "<!-- first\ncreatedb shop\n-->\n<!-- not run: needs docker -->\n```sh\ndocker ps\n```\n```console\n$ a \\\n  b\nc\n```\n";
    let parts = page::parts(text).unwrap();
    let [hidden, script, session] = &parts[..] else { panic!("{parts:?}") };
    assert_eq!(hidden.content, Content::Hidden("createdb shop".to_owned()));
    assert_eq!(script.content, Content::Script("docker ps".to_owned(), Way::NotRun("needs docker".to_owned())));
    let commands = vec![("a \\\n  b".to_owned(), vec!["c".to_owned()])];
    assert_eq!(session.content, Content::Session(commands, Way::ToTheEnd(0)));
}

#[test]
fn a_block_in_a_numbered_list_runs_without_its_indentation() {
    let parts = page::parts("1. Start it.\n\n   <!-- run: goes on -->\n   ```sh\n   a \\\n     b\n   ```\n").unwrap();
    assert_eq!(parts[0].content, Content::Script("a \\\n  b".to_owned(), Way::GoesOn));
}
