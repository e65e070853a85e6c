//! Configuration files, environment variables and `produce` input as people write them.

mod configuration;
mod kafka;
mod kafka_security;
mod produce;
mod secrets;

use pillion_test_kit::Pillion;
use serde_json::Value;

/// A run of `pillion` in a directory of its own.
#[derive(Default)]
struct Run<'a> {
    files: &'a [(&'a str, &'a [u8])],
    variables: &'a [(&'a str, &'a str)],
    input: &'a [u8],
}

#[derive(Debug)]
struct Outcome {
    code: i32,
    stdout: String,
    stderr: String,
}

impl Run<'_> {
    async fn pillion(&self, arguments: &[&str]) -> Outcome {
        let directory = tempfile::tempdir().unwrap();
        self.files.iter().for_each(|(name, content)| std::fs::write(directory.path().join(name), content).unwrap());
        let command = Pillion::default().args(arguments).env_clear().envs(self.variables.iter().copied());
        let (code, stdout, stderr) = command.current_dir(&directory).input(self.input).output().await.unwrap();
        Outcome { code, stdout, stderr }
    }

    /// `pillion config`, with the first file as the configuration.
    async fn config(&self, flags: &[&str]) -> Outcome {
        let file = self.files.first().map(|(name, _)| ["--config", name]);
        self.pillion(&[&["config", "--changed", "--json"], file.as_slice().as_flattened(), flags].concat()).await
    }
}

/// `pillion config` with one file.
async fn config_of(name: &str, content: impl AsRef<[u8]>) -> Outcome {
    Run { files: &[(name, content.as_ref())], ..Run::default() }.config(&[]).await
}

impl Outcome {
    /// The value of a key in the output of `pillion config`.
    #[track_caller]
    fn setting(&self, key: &str) -> Option<String> {
        assert_eq!(self.code, 0, "{self:?}");
        let settings: Vec<Value> = serde_json::from_str(&self.stdout).unwrap();
        settings.iter().find(|setting| setting["key"] == key).map(|setting| setting["value"].as_str().unwrap().into())
    }

    #[track_caller]
    fn has(&self, expected: &[(&str, &str)]) {
        for (key, value) in expected {
            assert_eq!(self.setting(key).as_deref(), Some(*value), "{key} in {self:?}");
        }
    }

    #[track_caller]
    fn fails_with(&self, words: &[&str]) {
        assert!(self.code == 1 && words.iter().all(|words| self.stderr.contains(words)), "{words:?} in {self:?}");
    }
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}
