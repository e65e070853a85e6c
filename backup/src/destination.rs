//! `backup.url`, and the `object_store` client for it.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ClientConfigKey, ObjectStore, RetryConfig};
use percent_encoding::percent_decode_str;

const NO_KEYS: &str = "no S3 keys are set; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or set \
    backup.credentials=instance to use the role of this instance or container";

/// The place that stores backups.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Destination {
    /// An absolute path.
    Directory(PathBuf),
    /// The endpoint and the region take precedence over the `AWS_*` variables.
    S3 { bucket: String, prefix: Path, endpoint: Option<String>, region: Option<String> },
}

impl fmt::Display for Destination {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => write!(out, "{}", path.display()),
            Self::S3 { bucket, prefix, .. } => out.write_str(format!("s3://{bucket}/{prefix}").trim_end_matches('/')),
        }
    }
}

impl Destination {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let directory = |path: &str| Some(Self::Directory(std::path::absolute(path).ok()?.components().collect()));
        let decoded = |text| percent_decode_str(text).decode_utf8().ok().map(String::from);
        let Some(rest) = text.strip_prefix("s3://") else {
            return match text.strip_prefix("file://") {
                Some(path) if path.starts_with('/') => directory(&decoded(path)?),
                // A mistyped URL, or text that a shell should have expanded, must not become a local directory.
                _ if text.contains([':', '$', '?']) || text.starts_with(['~', '"', '\'']) => None,
                _ if ["none", "null", "off", "false", "true"].contains(&text) => None,
                _ => directory(text),
            };
        };
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        let (mut endpoint, mut region) = (None, None);
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            match parameter.split_once('=')? {
                ("endpoint", value) => endpoint = Some(decoded(value).filter(|url| is_endpoint(url))?),
                ("region", value) if is_name(value) => region = Some(value.to_owned()),
                _ => return None,
            }
        }
        let prefix = Path::parse(prefix).ok()?;
        is_name(bucket).then(|| Self::S3 { bucket: bucket.to_owned(), prefix, endpoint, region })
    }

    /// The client, and the prefix of all objects. It sends no request.
    pub(crate) fn client(
        &self,
        allows_instance: bool,
        sends_checksums: bool,
    ) -> Result<(Arc<dyn ObjectStore>, Path), String> {
        match self {
            Self::Directory(path) => {
                // object_store does not accept `..`.
                let above = |at: &std::path::Path| Some(at.canonicalize().ok()?.join(path.strip_prefix(at).ok()?));
                let resolved = path.ancestors().find(|at| at.ends_with("..")).and_then(above);
                let root = Path::from_absolute_path(resolved.as_ref().unwrap_or(path));
                Ok((Arc::new(LocalFileSystem::new().with_fsync(true)), root.map_err(|error| error.to_string())?))
            }
            Self::S3 { bucket, prefix, endpoint, region } => {
                let mut builder = from_environment()?.with_bucket_name(bucket);
                for (key, value) in [(Key::S3Endpoint, endpoint), (Key::Region, region)] {
                    builder = value.iter().fold(builder, |builder, value| builder.with_config(key, value));
                }
                if sends_checksums {
                    builder = builder.with_checksum_algorithm(Checksum::SHA256);
                }
                Ok((s3(builder, allows_instance)?, prefix.clone()))
            }
        }
    }
}

/// Reads the `AWS_*` variables. Mounted secrets often end with a line break, and templates leave variables empty.
fn from_environment() -> Result<AmazonS3Builder, String> {
    let mut builder = AmazonS3Builder::new().with_config(Key::Client(ClientConfigKey::Timeout), "90s");
    for (name, value) in std::env::vars_os() {
        let (Some(name), Some(value)) = (name.to_str(), value.to_str().map(str::trim)) else { continue };
        let is_set = name.starts_with("AWS_") && !value.is_empty();
        let Some(key) = name.to_ascii_lowercase().parse::<Key>().ok().filter(|_| is_set) else { continue };
        // object_store panics on a value that does not fit into a URL or a header.
        let (is_valid, expected) = match key {
            Key::Endpoint | Key::S3Endpoint | Key::StsEndpoint => {
                (is_endpoint(value), "an http:// or https:// URL without keys")
            }
            Key::Region | Key::DefaultRegion => (is_name(value), "a region such as eu-west-1"),
            Key::AccessKeyId | Key::Token => (value.bytes().all(|byte| byte.is_ascii_graphic()), "one word in ASCII"),
            _ => (true, ""),
        };
        if !is_valid {
            return Err(format!("{name} must be {expected}"));
        }
        builder = builder.with_config(key, value);
    }
    Ok(builder)
}

fn s3(builder: AmazonS3Builder, allows_instance: bool) -> Result<Arc<dyn ObjectStore>, String> {
    let has = |keys: [Key; 2]| keys.iter().all(|key| builder.get_config_value(key).is_some());
    let has_keys = has([Key::AccessKeyId, Key::SecretAccessKey]);
    if !has_keys && !has([Key::WebIdentityTokenFile, Key::RoleArn]) && !allows_instance {
        return Err(NO_KEYS.to_owned());
    }
    let endpoint = builder.get_config_value(&Key::S3Endpoint).or_else(|| builder.get_config_value(&Key::Endpoint));
    let is_plain = endpoint.is_some_and(|url| url.starts_with("http://"));
    // This fails only if a provider is already installed.
    let _ = pillion_tls::crypto_provider().install_default();
    let built = builder
        .with_allow_http(is_plain)
        .with_config(Key::Client(ClientConfigKey::NoSystemCertificates), (is_plain && has_keys).to_string())
        // Google Cloud Storage's S3 API and some others lack DeleteObjects.
        .with_disable_bulk_delete(true)
        // The retries outlast the limit of one attempt, so that a stalled request is repeated.
        .with_retry(RetryConfig { max_retries: 4, retry_timeout: Duration::from_secs(100), ..RetryConfig::default() })
        .build();
    Ok(Arc::new(built.map_err(|error| crate::store::reason(&error))?))
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn is_endpoint(text: &str) -> bool {
    let has_scheme = text.starts_with("http://") || text.starts_with("https://");
    has_scheme && !text.contains(['@', '?', '#']) && text.parse::<http::Uri>().is_ok() && url::Url::parse(text).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_a_directory_or_a_bucket_and_never_a_guess() {
        let shown = |text| Destination::parse(text).map(|destination| destination.to_string());
        assert_eq!(shown("file:///mnt/my%20backups/").unwrap(), "/mnt/my backups");
        assert_eq!(shown("/mnt/100%25").unwrap(), "/mnt/100%25");
        assert_eq!(shown("s3://bucket").unwrap(), "s3://bucket");
        assert_eq!(shown("s3://b/a/b/?endpoint=http://127.0.0.1:1&region=auto").unwrap(), "s3://b/a/b");
        let endpoints =
            ["s3://b?endpoint=minio:9000", "s3://b?endpoint=http://k:s@h", "s3://b?endpoint=http://h:99999"];
        let others =
            ["s3:/b", "gs://b", "file://backups", "~/b", "none", "${URL}", "s3://", "s3://k:s@b", "s3://b?key=s"];
        for text in others.into_iter().chain(endpoints) {
            assert_eq!(shown(text), None, "{text}");
        }
    }

    #[test]
    fn without_keys_no_client_is_built_that_could_ask_the_metadata_service() {
        let builder = || AmazonS3Builder::new().with_bucket_name("b").with_endpoint("http://127.0.0.1:1");
        assert_eq!(s3(builder(), false).unwrap_err(), NO_KEYS);
        assert_eq!(s3(builder().with_config(Key::RoleArn, "role"), false).unwrap_err(), NO_KEYS);
        assert!(s3(builder().with_access_key_id("id").with_secret_access_key("secret"), false).is_ok());
    }
}
