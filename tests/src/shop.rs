//! The example services as child processes, with a Postgres, a broker and a connector between them: each can be killed
//! and started again where it was.
//!
//! All services share one Postgres, in a schema each: the outbox of every one is published by one connector.

use std::collections::BTreeMap;
use std::process::Output;

use anyhow::{Context, Result};
use pillion_test_kit::postgres::until_streaming;
use pillion_test_kit::{Pillion, succeed};
use pillion_test_postgres::{HeldPort, Server};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;

use crate::http::{Answer, request};
use crate::program::{self, Program};

/// Services and their schemas; the mailer and the storefront have no tables.
const SERVICES: [(&str, &str); 8] = [
    ("order", "orders"),
    ("payment", "payments"),
    ("inventory", "inventory"),
    ("mailer", ""),
    ("customer", "customers"),
    ("loyalty", "loyalty"),
    ("history", "history"),
    ("storefront", ""),
];

/// The schemas whose outbox is published.
const WITH_OUTBOX: [&str; 4] = ["orders", "payments", "inventory", "customers"];

/// What a program is called that is no service.
pub const BROKER: &str = "broker";
/// The same.
pub const CONNECTOR: &str = "connector";

/// A running shop.
pub struct Shop {
    /// Everybody's.
    pub postgres: Server,
    broker_data: TempDir,
    /// `host:port` of each program that listens, for as long as the shop lives.
    addresses: BTreeMap<&'static str, (String, HeldPort)>,
    environment: Vec<(String, String)>,
    programs: BTreeMap<&'static str, Program>,
}

impl Shop {
    /// Starts everything: `environment` is for all programs, as OTEL_EXPORTER_OTLP_ENDPOINT.
    ///
    /// # Errors
    /// When something does not start, with what it said.
    pub async fn open(environment: &[(&str, &str)]) -> Result<Shop> {
        let environment = environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let names = SERVICES.iter().map(|(name, _)| *name).chain([BROKER]);
        let addresses = names
            .map(|name| HeldPort::any().map(|port| (name, (port.address().to_string(), port))))
            .collect::<Result<_, _>>()?;
        let postgres = Server::start_with(&["max_connections=200"]).await?;
        let broker_data = tempfile::tempdir()?;
        let mut shop = Shop { postgres, broker_data, addresses, environment, programs: BTreeMap::new() };
        for (name, _) in SERVICES.iter().filter(|(_, schema)| !schema.is_empty()) {
            succeed(shop.command(name)?.arg("--migrate")).await?;
        }
        shop.start(BROKER).await?;
        shop.start(CONNECTOR).await?;
        until_streaming(&shop.postgres.connect().await?, 1).await.with_context(|| shop.log())?;
        for (name, _) in SERVICES {
            shop.start(name).await?;
        }
        Ok(shop)
    }

    /// Every name that [`Shop::kill`] takes, but for Postgres.
    pub fn names() -> impl Iterator<Item = &'static str> {
        SERVICES.into_iter().map(|(name, _)| name).chain([BROKER, CONNECTOR])
    }

    /// Starts one program, where it was before.
    ///
    /// # Errors
    /// When it does not start.
    pub async fn start(&mut self, name: &'static str) -> Result<()> {
        let program = match name {
            CONNECTOR => self.connector().spawn()?,
            BROKER => Program::start("pillion broker", self.broker().command()?).await?,
            service => Program::start(service, self.command(service)?).await?,
        };
        self.programs.insert(name, program);
        Ok(())
    }

    /// SIGKILL.
    ///
    /// # Errors
    /// When it does not run.
    pub async fn kill(&mut self, name: &str) -> Result<()> {
        self.program(name)?.kill().await
    }

    /// Whether it has ended.
    ///
    /// # Errors
    /// When it was never started.
    pub fn has_ended(&mut self, name: &str) -> Result<bool> {
        self.program(name)?.has_ended()
    }

    /// Sends it a signal.
    ///
    /// # Errors
    /// When it does not run.
    pub fn signal(&mut self, name: &str, signal: Signal) -> Result<()> {
        self.program(name)?.signal(signal)
    }

    /// `host:port` of the broker or of a service.
    #[must_use]
    pub fn address(&self, name: &str) -> &str {
        self.addresses.get(name).map_or("", |(address, _)| address)
    }

    /// The end of what everybody logged.
    #[must_use]
    pub fn log(&self) -> String {
        self.programs.iter().map(|(name, program)| format!("{name}:\n{}\n", program.log())).collect()
    }

    /// GET from a service.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn get(&self, service: &str, path: &str) -> Result<Answer> {
        request(self.address(service), "GET", path, &[], None).await
    }

    /// POST to a service.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn post(&self, service: &str, path: &str, headers: &[&str], body: &Value) -> Result<Answer> {
        request(self.address(service), "POST", path, headers, Some(body)).await
    }

    /// Runs one of the programs to its end, with a service's surroundings.
    ///
    /// # Errors
    /// When it cannot be started.
    pub async fn run(&self, program: &str, arguments: &[&str]) -> Result<Output> {
        Ok(self.command(program)?.args(arguments).output().await?)
    }

    fn program(&mut self, name: &str) -> Result<&mut Program> {
        self.programs.get_mut(name).with_context(|| format!("{name} does not run"))
    }

    fn command(&self, program: &str) -> Result<Command> {
        let mut command = program::service(program)?;
        command.env("DATABASE_URL", self.postgres.url());
        command.env("KAFKA_BOOTSTRAP_SERVERS", self.address(BROKER));
        for (service, schema) in SERVICES {
            command.env(format!("{}_URL", service.to_uppercase()), format!("http://{}", self.address(service)));
            if !schema.is_empty() {
                command.env(format!("{}_DATABASE_SCHEMA", service.to_uppercase()), schema);
            }
            if service == program {
                command.env("HTTP_LISTEN", self.address(service)).env("DATABASE_SCHEMA", schema);
            }
        }
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        Ok(command)
    }

    fn broker(&self) -> Pillion {
        let broker = Pillion::server("broker").listen(self.address(BROKER)).data(&self.broker_data);
        broker.set(["num.partitions=3", "group.min.session.timeout.ms=500"]).envs(self.environment.clone())
    }

    fn connector(&self) -> Pillion {
        let connector = Pillion::connector(&self.postgres.url(), self.address(BROKER)).arg("--auto-init");
        let connector = connector.args(WITH_OUTBOX.map(|schema| format!("--table={schema}.outbox")));
        connector.set(["topic.creation.default.partitions=3"]).envs(self.environment.clone())
    }
}
