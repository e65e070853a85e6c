//! The set-up that a seed draws: server version, table layout, publication, column types, role and source mode.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// How the connector reads the outbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Replication,
    /// Replication with `snapshot=initial`.
    Snapshot,
    Polling,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    Plain,
    /// Some partitions are partitioned again, and some have another column order.
    Partitioned,
    Inherited,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Publication {
    /// Polling has none.
    None,
    /// The one that `pillion outbox init` creates.
    Init,
    Tables,
    /// `FOR TABLE` with a row filter.
    Filtered,
    Schemas,
    AllTables,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    Utf8,
    Latin1,
    Win1252,
    SqlAscii,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Payload {
    Jsonb,
    Text,
    Bytea,
}

/// Which column is `GENERATED ALWAYS ... STORED`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Generated {
    None,
    Unused,
    Key,
}

/// The form of `table.include.list`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Include {
    Name,
    Pattern,
    /// A pattern that matches the partitions or children as well as their root.
    PatternWithChildren,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Superuser,
    Ordinary,
    BypassRls,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failover {
    None,
    Switchovers,
    /// The seed ends with a failover that loses published commits.
    LosesCommits,
}

#[derive(Debug, Clone)]
pub(crate) struct Setup {
    pub(crate) seed: u64,
    pub(crate) version: u32,
    pub(crate) mode: Mode,
    pub(crate) layout: Layout,
    pub(crate) publication: Publication,
    pub(crate) via_root: bool,
    pub(crate) encoding: Encoding,
    pub(crate) payload: Payload,
    pub(crate) domains: bool,
    pub(crate) generated: Generated,
    pub(crate) include: Include,
    pub(crate) role: Role,
    pub(crate) row_security: bool,
    pub(crate) two_phase_slot: bool,
    pub(crate) pgbouncer: bool,
    /// Whether `polling.transaction.column` is set.
    pub(crate) transaction_column: bool,
    /// Whether `on.error=dead-letter` is set and some rows cannot be published.
    pub(crate) dead_letters: bool,
    pub(crate) failover: Failover,
}

/// One of `choices`; a repeated choice is more likely.
pub(crate) fn pick<T: Clone>(random: &mut StdRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())].clone()
}

impl Setup {
    pub(crate) fn draw(seed: u64) -> Setup {
        let random = &mut StdRng::seed_from_u64(seed);
        let version = pick(random, &[15, 18]);
        let mode = pick(random, &[Mode::Replication, Mode::Replication, Mode::Snapshot, Mode::Polling, Mode::Polling]);
        let polls = mode == Mode::Polling;
        let publications = [
            Publication::Init,
            Publication::Tables,
            Publication::Filtered,
            Publication::Schemas,
            Publication::AllTables,
        ];
        let publication = match mode {
            Mode::Replication => pick(random, &publications),
            // The connector creates the slot of a snapshot itself, so `outbox init` is not run.
            Mode::Snapshot => pick(random, &publications[1..]),
            Mode::Polling => Publication::None,
        };
        // Slots survive a failover from version 17, and generated columns are replicated from version 18.
        let failover = if (polls || version >= 17) && random.random_bool(0.3) {
            pick(random, &[Failover::Switchovers, Failover::Switchovers, Failover::Switchovers, Failover::LosesCommits])
        } else {
            Failover::None
        };
        let key_may_be_generated = polls || (version >= 18 && publication != Publication::Init);
        let generated = [Generated::None, Generated::None, Generated::Unused, Generated::Key];
        let encodings = [Encoding::Utf8, Encoding::Utf8, Encoding::Latin1, Encoding::Win1252, Encoding::SqlAscii];
        let encoding = pick(random, &encodings);
        Setup {
            seed,
            version,
            mode,
            layout: pick(random, &[Layout::Plain, Layout::Partitioned, Layout::Partitioned, Layout::Inherited]),
            publication,
            via_root: random.random_bool(0.5) || publication == Publication::Init,
            encoding,
            payload: pick(random, &[Payload::Jsonb, Payload::Jsonb, Payload::Text, Payload::Bytea]),
            domains: random.random_bool(0.3),
            generated: pick(random, &generated[..if key_may_be_generated { 4 } else { 3 }]),
            include: pick(random, &[Include::Name, Include::Name, Include::Pattern, Include::PatternWithChildren]),
            role: pick(random, &[Role::Superuser, Role::Ordinary, Role::Ordinary, Role::BypassRls]),
            row_security: random.random_bool(0.25),
            two_phase_slot: mode == Mode::Replication && failover == Failover::None && random.random_bool(0.2),
            pgbouncer: polls && random.random_bool(0.4),
            transaction_column: polls && random.random_bool(0.4),
            dead_letters: encoding == Encoding::SqlAscii || random.random_bool(0.4),
            failover,
        }
    }

    /// The name of the seed's database, role and slot.
    pub(crate) fn name(&self) -> String {
        format!("seed_{}", self.seed)
    }

    /// Whether the role cannot see the rows that the connector has to read with SELECT.
    pub(crate) fn hides_rows(&self) -> bool {
        self.row_security && self.role == Role::Ordinary
    }

    pub(crate) fn summary(&self) -> String {
        let Setup { version, mode, layout, publication, encoding, .. } = self;
        format!("PostgreSQL {version}, {mode:?}, {layout:?}, publication {publication:?}, {encoding:?}")
    }
}

impl Encoding {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Encoding::Utf8 => "UTF8",
            Encoding::Latin1 => "LATIN1",
            Encoding::Win1252 => "WIN1252",
            Encoding::SqlAscii => "SQL_ASCII",
        }
    }

    /// Text beyond ASCII that the encoding can store.
    pub(crate) fn sample(self) -> &'static str {
        match self {
            Encoding::Utf8 | Encoding::SqlAscii => "Grüße € 日本 🛵",
            Encoding::Latin1 => "Grüße ÿ",
            Encoding::Win1252 => "Grüße € Œ",
        }
    }

    /// A byte, in hexadecimal, that the database stores but that has no meaning in UTF-8.
    pub(crate) fn undecodable_byte(self) -> Option<&'static str> {
        match self {
            Encoding::Utf8 | Encoding::Latin1 => None,
            Encoding::Win1252 => Some("81"),
            Encoding::SqlAscii => Some("e9"),
        }
    }
}
