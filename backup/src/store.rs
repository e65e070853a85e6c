//! Requests to the destination, each with a timeout and an error that names no key.

use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, RetryError};
use pillion_trace_context::causes;
use tokio::task::spawn_blocking;

use crate::config::BackupConfig;
use crate::destination::Destination;
use crate::error::{BackupError, Result};

/// The limit of one request with its retries, in which two stalled attempts fit. It also covers a network file system that hangs.
const TIMEOUT: Duration = Duration::from_secs(200);

/// An object in a listing.
pub(crate) struct Listed {
    pub(crate) name: String,
    pub(crate) bytes: u64,
    /// By the destination's clock.
    pub(crate) modified_ms: i64,
}

/// A destination's client. Keys are paths below its URL.
#[derive(Clone)]
pub struct Store {
    objects: Arc<dyn ObjectStore>,
    /// The client for uploads, once the server has asked for checksums.
    checksummed: Arc<OnceLock<Arc<dyn ObjectStore>>>,
    allows_instance: bool,
    root: Path,
    destination: Arc<Destination>,
}

impl Store {
    /// Creates the client without sending a request. `None` without `backup.url`.
    ///
    /// # Errors
    /// If the `AWS_*` variables are missing or invalid.
    pub fn open(config: &BackupConfig) -> Result<Option<Self>> {
        let Some(destination) = &config.destination else { return Ok(None) };
        let failed = |reason| BackupError::Store {
            action: "use",
            location: destination.to_string(),
            reason,
            is_transient: false,
        };
        let allows_instance = config.allows_instance_credentials;
        let (objects, root) = destination.client(allows_instance, false).map_err(failed)?;
        Ok(Some(Self {
            objects,
            checksummed: Arc::default(),
            allows_instance,
            root,
            destination: Arc::new(destination.clone()),
        }))
    }

    /// A bucket in memory.
    #[cfg(test)]
    pub(crate) fn in_memory() -> Self {
        Self {
            objects: Arc::new(object_store::memory::InMemory::new()),
            checksummed: Arc::default(),
            allows_instance: false,
            root: "shop".into(),
            destination: Arc::new(Destination::parse("s3://bucket/shop").unwrap()),
        }
    }

    /// The destination.
    pub fn destination(&self) -> &Destination {
        &self.destination
    }

    /// Creates a history's directory for its owner only, and closes the existing histories to other users. A missing parent of
    /// the destination is an error, because it usually means that a volume is not mounted.
    pub(crate) async fn create_directory(&self, history: &str) -> Result<()> {
        let Destination::Directory(root) = self.destination() else { return Ok(()) };
        let mut missing = [root.clone(), root.join(history)].into_iter().filter(|path| !path.is_dir());
        let root = root.clone();
        let create = move || {
            close_histories(&root);
            missing.try_for_each(|path| std::fs::DirBuilder::new().mode(0o700).create(path))
        };
        self.request("create", "", async { Ok(spawn_blocking(create).await?) }).await?.map_err(|error| {
            self.failure("create", "", format!("{error}; check backup.url, and that its volume is mounted"))
        })
    }

    /// Removes the temporary files that a killed process left in a directory.
    pub(crate) async fn remove_partial_files(&self, key: &str, age: Duration) -> Result<()> {
        let Destination::Directory(path) = self.destination() else { return Ok(()) };
        let directory = path.join(key);
        let remove = move || {
            for file in std::fs::read_dir(directory).into_iter().flatten().flatten() {
                let elapsed = || file.metadata().ok()?.modified().ok()?.elapsed().ok();
                if file.file_name().to_string_lossy().contains('#') && elapsed() > Some(age) {
                    // The next sweep tries again.
                    let _ = std::fs::remove_file(file.path());
                }
            }
        };
        self.request("clean", key, async { Ok(spawn_blocking(remove).await?) }).await
    }

    /// Removes a history's directories. One with a stray file stays.
    pub(crate) async fn remove_directory(&self, history: &str) -> Result<()> {
        let Destination::Directory(root) = self.destination() else { return Ok(()) };
        let paths = ["chunks", "manifests", ""].map(|name| root.join(history).join(name));
        let remove = move || drop(paths.map(std::fs::remove_dir));
        self.request("delete", history, async { Ok(spawn_blocking(remove).await?) }).await
    }

    /// Object Lock requires a checksum, which some compatible servers reject, so one is sent only after a refusal.
    pub(crate) async fn put(&self, key: &str, content: Vec<u8>) -> Result<()> {
        let (path, content) = (self.path(key), Bytes::from(content));
        let writing = async {
            let outcome = self.checksummed.get().unwrap_or(&self.objects).put(&path, content.clone().into()).await;
            if outcome.as_ref().err().and_then(response).and_then(RetryError::status).is_some_and(|it| it == 400)
                && let Ok((client, _)) = self.destination.client(self.allows_instance, true)
                && client.put(&path, content.into()).await.is_ok()
            {
                self.checksummed.get_or_init(|| client);
                return Ok(());
            }
            outcome.map(drop)
        };
        self.request("write", key, writing).await
    }

    /// Reads an object, and stops after `bytes_max`. It requests no range, because some servers ignore one that ends
    /// beyond the object.
    pub(crate) async fn get(&self, key: &str, bytes_max: u64) -> Result<Bytes> {
        let reading = async {
            let mut pieces = match self.objects.get(&self.path(key)).await {
                Ok(response) if response.meta.size <= bytes_max => return response.bytes().await.map(Some),
                Err(error) if is_absent(&error) => return Ok(None),
                response => response?.into_stream(),
            };
            let mut start = Vec::new();
            while let Some(piece) = pieces.try_next().await?.filter(|_| (start.len() as u64) < bytes_max) {
                start.extend_from_slice(&piece);
            }
            Ok(Some(start.into()))
        };
        self.request("read", key, reading).await?.ok_or_else(|| BackupError::Missing { location: self.location(key) })
    }

    /// Whether an object is known to exist with this size.
    pub(crate) async fn has(&self, key: &str, bytes: usize) -> bool {
        self.request("read", key, self.objects.head(&self.path(key))).await.is_ok_and(|it| it.size == bytes as u64)
    }

    pub(crate) async fn delete(&self, key: &str) -> Result<()> {
        let deleting = async {
            self.objects.delete(&self.path(key)).await.or_else(|error| is_absent(&error).then_some(()).ok_or(error))
        };
        self.request("delete", key, deleting).await
    }

    /// Visits each object directly below `key`.
    pub(crate) async fn list(&self, key: &str, mut visit: impl FnMut(Listed)) -> Result<()> {
        if let Destination::Directory(root) = self.destination() {
            return self.list_directory(root.join(key), key, visit).await.map(drop);
        }
        let path = self.path(key);
        let mut objects = self.objects.list(Some(&path));
        while let Some(object) = self.request("list", key, objects.try_next()).await? {
            if object.location.parts().count() == path.parts().count() + 1 {
                let name = object.location.filename().unwrap_or_default().to_owned();
                visit(Listed { name, bytes: object.size, modified_ms: object.last_modified.timestamp_millis() });
            }
        }
        Ok(())
    }

    /// Returns whether the directory exists. object_store's listing would fail at a stray file with an unusual name.
    async fn list_directory(&self, path: PathBuf, key: &str, mut visit: impl FnMut(Listed)) -> Result<bool> {
        let (sender, mut entries) = tokio::sync::mpsc::channel(256);
        let reading = spawn_blocking(move || {
            for entry in std::fs::read_dir(path)? {
                let entry = entry?;
                let metadata = match entry.metadata() {
                    Err(error) if error.kind() == ErrorKind::NotFound => continue,
                    metadata => metadata?,
                };
                let name = entry.file_name().to_string_lossy().into_owned();
                let listed = Listed { name, bytes: metadata.len(), modified_ms: metadata.mtime().saturating_mul(1000) };
                sender.blocking_send(listed).map_err(|_| ErrorKind::Interrupted)?;
            }
            std::io::Result::Ok(true)
        });
        while let Some(listed) = self.request("list", key, async { Ok(entries.recv().await) }).await? {
            visit(listed);
        }
        match reading.await? {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            read => read.map_err(|error| self.failure("list", key, error.to_string())),
        }
    }

    /// The names directly below the URL.
    pub(crate) async fn folders(&self) -> Result<Vec<String>> {
        if let Destination::Directory(root) = self.destination() {
            let mut names = Vec::new();
            let exists = self.list_directory(root.clone(), "", |listed| names.push(listed.name)).await?;
            return exists.then_some(names).ok_or_else(|| BackupError::Missing { location: self.location("") });
        }
        let listing = self.request("list", "", self.objects.list_with_delimiter(Some(&self.root))).await?;
        Ok(listing.common_prefixes.iter().filter_map(|path| path.filename().map(str::to_owned)).collect())
    }

    pub(crate) fn location(&self, key: &str) -> String {
        if key.is_empty() { self.destination.to_string() } else { format!("{}/{key}", self.destination) }
    }

    fn path(&self, key: &str) -> Path {
        self.root.parts().chain(key.split('/').map(Into::into)).collect()
    }

    pub(crate) fn failure(&self, action: &'static str, key: &str, reason: String) -> BackupError {
        BackupError::Store { action, location: self.location(key), reason, is_transient: false }
    }

    async fn request<T>(
        &self,
        action: &'static str,
        key: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T> {
        let (mut reason, status) = match tokio::time::timeout(TIMEOUT, request).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => (reason(&error), response(&error).and_then(RetryError::status)),
            Err(_) => (format!("no response within {} s", TIMEOUT.as_secs()), None),
        };
        let Destination::S3 { endpoint, .. } = self.destination() else {
            return Err(self.failure(action, key, reason));
        };
        if let Some(endpoint) = endpoint.as_ref().filter(|_| status.is_none()) {
            reason = format!("{endpoint}: {reason}");
        }
        if action == "list" && reason.contains("(NoSuchKey)") {
            reason.push_str("; if the endpoint has the bucket's name, remove it there");
        }
        let is_transient = status.is_none_or(|status| matches!(status.as_u16(), 408 | 429 | 500..));
        Err(BackupError::Store { action, location: self.location(key), reason, is_transient })
    }
}

/// Takes other users' permissions from each history in `root`, which may also hold directories that are not pillion's.
fn close_histories(root: &std::path::Path) {
    let paths = std::fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
    for history in paths.filter(|path| path.join("chunks").is_dir() && path.join("manifests").is_dir()) {
        if let Ok(metadata) = history.metadata()
            && metadata.mode() & 0o007 != 0
        {
            // A network file system may have fixed modes, which must not stop the backups.
            let _ = std::fs::set_permissions(&history, PermissionsExt::from_mode(metadata.mode() & 0o7770));
        }
    }
}

fn response(error: &Error) -> Option<&RetryError> {
    causes::chain(error).find_map(|cause| cause.downcast_ref())
}

fn is_absent(error: &Error) -> bool {
    matches!(error, Error::NotFound { .. })
}

/// The cause of a failed request. The rest of an S3 error's body is not used, because it repeats the access key.
pub(crate) fn reason(error: &Error) -> String {
    let response = response(error);
    let Some(status) = response.and_then(RetryError::status) else {
        let cause = causes::chain(error).last().map(ToString::to_string).unwrap_or_default();
        return cause.replace("UnknownIssuer", "its CA is unknown; name the CA's certificate in SSL_CERT_FILE");
    };
    let element = |tag: &str| Some(response?.body()?.split_once(tag)?.1.split_once('<')?.0);
    let code =
        element("<Code>").filter(|code| code.len() < 64 && code.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    let message = element("<Message>").map(|text| format!(": {}", without_keys(text))).unwrap_or_default();
    let fix = match (status.as_u16(), code) {
        (_, Some("RequestTimeTooSkewed")) => "; check this machine's clock",
        (_, Some("AuthorizationHeaderMalformed")) => "; check the region",
        (_, Some("InvalidObjectState")) => "; restore the objects from their archive storage class",
        (401 | 403, _) => {
            "; check the S3 keys, and that they may list, read, write and delete there. New keys need a restart"
        }
        (_, Some("NoSuchBucket")) => "; check that the bucket exists",
        _ => "",
    };
    format!(
        "the server responded with {status}{}{message}{fix}",
        code.map(|code| format!(" ({code})")).unwrap_or_default()
    )
}

/// Shortens a server's message, and masks the configured keys and any word that resembles a role's.
fn without_keys(message: &str) -> String {
    let keys = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"].map(std::env::var);
    let is_key = |word: &str| {
        keys.iter().flatten().map(|key| key.trim()).any(|key| !key.is_empty() && word.contains(key))
            || word.split(|it: char| !it.is_ascii_alphanumeric()).any(|run| run.len() >= 16)
    };
    let words = message.trim_end_matches('.').split_whitespace().map(|word| if is_key(word) { "***" } else { word });
    Vec::from_iter(words.take(60)).join(" ").chars().filter(|it| !it.is_control()).take(400).collect()
}
