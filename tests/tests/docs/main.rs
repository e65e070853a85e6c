//! The documentation's commands run as they stand there: each page's in order, on pillions and a Postgres of its own.
//!
//! What cannot run here is marked in the page, in a comment that its readers do not see, with the reason; a command that
//! is neither run nor marked fails the test. `PAGE=docs/storage.md` runs one page.

#![allow(clippy::unwrap_used)]

mod claims;
mod links;
mod output;
mod page;
mod stage;

use std::fmt::Write as _;
use std::io::Write as _;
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

/// README.md and whatever is in docs/.
fn pages() -> Vec<String> {
    let listed = std::fs::read_dir(root().join("docs")).unwrap();
    let names = listed.map(|entry| format!("docs/{}", entry.unwrap().file_name().to_string_lossy()));
    let mut pages: Vec<String> = names.filter(|name| name.ends_with(".md")).collect();
    pages.push("README.md".to_owned());
    pages.sort();
    pages
}

/// What was done with a page's commands.
#[derive(Default)]
struct Count {
    run: usize,
    not_run: Vec<String>,
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_of_the_documentation_runs_or_says_why_not() -> Result<()> {
    let only = std::env::var("PAGE").ok();
    let (mut complaints, mut total) = (Vec::new(), Count::default());
    for page in pages().into_iter().filter(|page| only.as_ref().is_none_or(|only| only == page)) {
        let begun = std::time::Instant::now();
        let text = std::fs::read_to_string(root().join(&page))?;
        let parts = match page::parts(&text) {
            Ok(parts) => parts,
            Err(found) => {
                complaints.extend(found.iter().map(|complaint| format!("{page}, {complaint}")));
                continue;
            }
        };
        let (count, complaint) = run_page(&parts).await;
        complaints.extend(complaint.map(|complaint| format!("{page}, {complaint:#}")));
        // Past the test's capture: how much of the documentation is held is worth a line each time.
        let taken = begun.elapsed().as_secs_f64();
        writeln!(std::io::stderr(), "{page}: {} run, {} not, {taken:.1} s", count.run, count.not_run.len())?;
        total.run += count.run;
        total.not_run.extend(count.not_run);
    }
    total.not_run.sort();
    let summary = total.not_run.chunk_by(|a, b| a == b).fold(String::new(), |mut text, same| {
        let _ = write!(text, "\n  {} not run: {}", same.len(), same[0]);
        text
    });
    writeln!(std::io::stderr(), "{} commands and blocks of the documentation run{summary}", total.run)?;
    ensure!(complaints.is_empty(), "{}", complaints.join("\n\n"));
    ensure!(only.is_some() || total.run > 80, "only {} were run: does the test still find them?", total.run);
    Ok(())
}

async fn run_page(parts: &[Part]) -> (Count, Option<anyhow::Error>) {
    let mut count = Count::default();
    let done = async {
        let is_run = |part: &&Part| {
            !matches!(&part.content, Content::Script(_, Way::NotRun(_)) | Content::Session(_, Way::NotRun(_)))
        };
        let run: Vec<&Part> = parts.iter().filter(is_run).collect();
        let mut stage = if run.is_empty() { None } else { Some(Stage::open(&format!("{run:?}")).await?) };
        for part in parts {
            match (&part.content, &mut stage) {
                (Content::Script(_, Way::NotRun(why)) | Content::Session(_, Way::NotRun(why)), _) => {
                    count.not_run.push(why.clone())
                }
                (content, Some(stage)) => {
                    count.run += run_part(content, stage).await.with_context(|| format!("line {}", part.line))?;
                }
                (_, None) => bail!("line {}: is to be run, and there is no stage", part.line),
            }
        }
        match stage {
            Some(stage) => stage.close().await,
            None => Ok(()),
        }
    };
    let complaint = done.await.err();
    (count, complaint)
}

/// Runs it, and tells how many commands or blocks of the page's it was.
async fn run_part(content: &Content, stage: &mut Stage) -> Result<usize> {
    match content {
        Content::Hidden(script) => expect(stage, script, None, 0).await.map(|_| 0),
        Content::Serve(host, script) => stage.start(script, host, "/readyz?part=broker").await.map(|()| 0),
        Content::Stop => stage.stop().await.map(|()| 0),
        Content::Script(script, Way::GoesOn) => stage.start(script, "", "/readyz").await.map(|()| 1),
        Content::Script(script, Way::Until(text)) => {
            for command in script.lines() {
                stage.run_until(command, text).await.with_context(|| command.to_owned())?;
            }
            Ok(script.lines().count())
        }
        Content::Script(script, Way::By(program)) => expect(stage, script, Some(program), 0).await.map(|_| 1),
        Content::Script(script, Way::ToTheEnd(code)) => expect(stage, script, None, *code).await.map(|_| 1),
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
            Ok(session.len())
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
            Ok(commands.len())
        }
        Content::Script(_, Way::NotRun(_)) => Ok(0),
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
