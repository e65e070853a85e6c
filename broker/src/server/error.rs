//! The errors of starting and stopping a broker.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

use crate::metadata::catalogue::CatalogueError;
use crate::security::authentication::SecurityConfigError;
use crate::server::kafka_directory::AdoptionError;
use crate::server::leftovers::LeftoversError;
use crate::storage::data_directory::DataDirectoryError;

/// Why a broker did not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDirectory(#[from] DataDirectoryError),
    /// The catalogue cannot be read.
    #[error("cannot read the catalogue in {}", directory.display())]
    Catalogue {
        /// The data directory.
        directory: PathBuf,
        /// Why.
        #[source]
        source: CatalogueError,
    },
    /// The data directory is Apache Kafka's, and cannot be taken over.
    #[error(transparent)]
    Adoption(#[from] AdoptionError),
    /// The data directory holds folders that are nobody's.
    #[error(transparent)]
    Leftovers(#[from] LeftoversError),
    /// A topic's logs cannot be opened.
    #[error("cannot open topic {topic}")]
    Topic {
        /// The topic.
        topic: String,
        /// Why.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A listener's address is not to be had, or the security settings cannot be used. In that case, the source holds a
    /// [`SecurityConfigError`].
    #[error("{}", listen_failure(bind, source))]
    Listen {
        /// The address.
        bind: String,
        /// What the operating system said.
        #[source]
        source: io::Error,
    },
    /// No listener was configured.
    #[error("no listener is configured. Specify one, for example 127.0.0.1:9092")]
    NoListener,
    /// The checkpoint files cannot be written.
    #[error("cannot write the checkpoint files in {}", directory.display())]
    Checkpoints {
        /// The data directory.
        directory: PathBuf,
        /// Why.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The runtime ended while the broker started.
    #[error("the process began to shut down while the broker was starting")]
    RuntimeEnded,
}

fn listen_failure(bind: &str, source: &io::Error) -> String {
    if source.get_ref().is_some_and(|cause| cause.is::<SecurityConfigError>()) {
        return "the security settings cannot be used".to_owned();
    }
    format!("cannot listen on {bind}. Choose another address, or stop the process that uses it")
}

/// Why a stop was not clean.
#[derive(Debug, Error)]
pub enum StopError {
    /// A log could not be synced.
    #[error(transparent)]
    Catalogue(#[from] CatalogueError),
    /// The marker could not be written.
    #[error(transparent)]
    DataDirectory(#[from] DataDirectoryError),
    /// The checkpoint files could not be written.
    #[error("cannot write the checkpoint files")]
    Checkpoints(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The runtime ended first.
    #[error("the process began to shut down before the logs were closed")]
    RuntimeEnded,
}
