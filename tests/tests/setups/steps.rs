//! The steps of a seed: how they are drawn and what each does.

use std::collections::HashSet;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use rand::RngExt;
use rand::rngs::StdRng;

use crate::scenario::{ROW_SECURITY, Scenario};
use crate::setup::{Failover, Include, Layout, Mode, Publication, Setup, pick};
use crate::tables::{Target, UNRELATED};
use crate::writers::{Batch, KEYS, Transaction, UNFINISHED_MAX};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Initialize,
    /// A short transaction.
    Write,
    WriteUnrelated,
    /// Several sessions commit at once, and the connector may be killed meanwhile.
    Burst,
    /// A long transaction begins, or an open one writes more.
    Extend,
    Prepare,
    /// An open or prepared transaction commits or rolls back.
    Finish,
    Rename,
    AddChild,
    RemoveChild,
    AddColumn,
    Rewrite,
    Vacuum,
    SwitchWal,
    Prune,
    /// The connector stays down until a later step starts it.
    Kill,
    Start,
    /// The connector gets a few milliseconds, so that the next step finds it at some other point.
    Yield,
    CatchUp,
    RestartPostgres,
    CrashPostgres,
    Switchover,
    /// The last three steps each end a seed.
    AddInvisibleChild,
    LoseCommits,
    Verify,
}

pub(crate) fn draw(setup: &Setup, random: &mut StdRng) -> Vec<Step> {
    let children = usize::from(setup.layout != Layout::Plain);
    let weights = [
        (Step::Write, 14),
        (Step::WriteUnrelated, 3),
        (Step::Burst, 4),
        (Step::Extend, 12),
        (Step::Prepare, 4),
        (Step::Finish, 7),
        (Step::Rename, 2),
        (Step::AddChild, 4 * children),
        (Step::RemoveChild, 2 * children),
        (Step::AddColumn, 2),
        (Step::Rewrite, 1),
        (Step::Vacuum, 2),
        (Step::SwitchWal, 1),
        (Step::Prune, 3),
        (Step::Kill, 5),
        (Step::Start, 6),
        (Step::Yield, 6),
        (Step::CatchUp, 6),
        (Step::RestartPostgres, 1),
        (Step::CrashPostgres, 1),
    ];
    let choices: Vec<Step> = weights.into_iter().flat_map(|(step, weight)| std::iter::repeat_n(step, weight)).collect();
    let mut steps: Vec<Step> = (0..random.random_range(25..50)).map(|_| pick(random, &choices)).collect();
    if setup.failover == Failover::Switchovers {
        for _ in 0..random.random_range(1..=2) {
            steps.insert(random.random_range(0..=steps.len()), Step::Switchover);
        }
    }
    steps.insert(0, Step::Initialize);
    steps.push(match setup.failover {
        Failover::LosesCommits => Step::LoseCommits,
        _ if children > 0 && random.random_bool(0.1) => Step::AddInvisibleChild,
        _ => Step::Verify,
    });
    steps
}

impl Scenario {
    pub(crate) async fn perform(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Initialize => self.initialize().await,
            Step::Write => self.write().await,
            Step::WriteUnrelated => self.write_unrelated().await,
            Step::Burst => self.burst().await,
            Step::Extend => self.extend().await,
            Step::Prepare => self.prepare().await,
            Step::Finish => self.finish_one().await,
            Step::Rename => self.rename().await,
            Step::AddChild => self.add_child().await,
            Step::RemoveChild => self.remove_child().await,
            Step::AddColumn => {
                let sql = self.tables.add_column(false);
                self.execute_exclusively(&sql).await
            }
            Step::Rewrite => {
                let is_in_snapshot = self.setup.mode == Mode::Snapshot && !self.has_caught_up;
                if is_in_snapshot || (self.setup.mode == Mode::Polling && !self.setup.transaction_column) {
                    self.allowed_stop = Some("rewritten".to_owned());
                }
                let sql = self.tables.rewrite(&mut self.random);
                self.execute_exclusively(&sql).await
            }
            Step::Vacuum => {
                let option = pick(&mut self.random, &["FULL", "FULL", "FREEZE"]);
                let tables: HashSet<String> = self.tables.targets().into_iter().map(|target| target.table).collect();
                self.execute_exclusively(&format!("VACUUM {option} {}", Vec::from_iter(tables).join(", "))).await
            }
            Step::SwitchWal => self.execute("SELECT pg_switch_wal()").await,
            Step::Prune => self.prune().await,
            Step::Kill => self.kill_connector().await,
            Step::Start => self.start_connector(),
            Step::Yield => {
                tokio::time::sleep(Duration::from_millis(self.random.random_range(1..80))).await;
                Ok(())
            }
            Step::CatchUp => self.catch_up().await,
            Step::RestartPostgres | Step::CrashPostgres => {
                self.servers.restart(step == Step::CrashPostgres).await?;
                self.reconnect().await
            }
            Step::Switchover => self.switch_over().await,
            Step::AddInvisibleChild => self.add_invisible_child().await,
            Step::LoseCommits => self.lose_commits().await,
            Step::Verify => self.verify().await,
        }
    }

    fn free_keys(&self) -> Vec<usize> {
        (0..KEYS).filter(|key| self.unfinished.iter().all(|transaction| !transaction.keys.contains(key))).collect()
    }

    fn batch(&mut self, keys: &[usize]) -> Batch {
        self.rows.batch(&mut self.random, &self.tables.targets(), keys)
    }

    /// Commits `ddl` and the batch in one transaction.
    async fn commit(&mut self, ddl: &str, batch: Batch) -> Result<()> {
        self.note(format!("{ddl}{}commit{}", if ddl.is_empty() { "" } else { "; " }, batch.summary));
        self.admin.batch_execute(&format!("{ddl}; {}", batch.sql)).await.context("the test's SQL failed")?;
        self.model.commit(batch.rows);
        Ok(())
    }

    pub(crate) async fn write(&mut self) -> Result<()> {
        let batch = self.batch(&self.free_keys());
        self.commit("", batch).await
    }

    pub(crate) async fn write_to_every_free_key(&mut self) -> Result<()> {
        let batch = self.rows.ordinary(&pick(&mut self.random, &self.tables.targets()), &self.free_keys());
        self.commit("", batch).await
    }

    async fn write_unrelated(&mut self) -> Result<()> {
        let targets = UNRELATED.map(|table| Target { table: table.to_owned(), shard: 0, lane: 0 });
        let batch = self.rows.batch(&mut self.random, &targets, &[0, 1]);
        self.note(format!("commit{}", batch.summary));
        self.admin.batch_execute(&batch.sql).await?;
        let sql = [
            "UPDATE public.outbox_archive SET weight = 1",
            "TRUNCATE public.outbox_archive",
            "CREATE TABLE public.scratch (n int); INSERT INTO public.scratch VALUES (1); DROP TABLE public.scratch",
        ];
        let sql = pick(&mut self.random, &sql);
        self.execute(sql).await
    }

    async fn burst(&mut self) -> Result<()> {
        let mut sessions = Vec::new();
        for key in self.free_keys().into_iter().take(3) {
            let batches: Vec<Batch> = (0..6).map(|_| self.batch(&[key])).collect();
            sessions.push((self.servers.connect().await?, batches));
        }
        let kill_after = self.random.random_bool(0.5).then_some(self.random.random_range(0..20));
        let writing = try_join_all(sessions.iter().map(|(session, batches)| async move {
            for batch in batches {
                session.batch_execute(&batch.sql).await?;
            }
            anyhow::Ok(())
        }));
        // The model is told first, because an allowed stop ends the step early.
        for batch in sessions.iter().flat_map(|(_, batches)| batches) {
            self.model.commit(batch.rows.clone());
        }
        let killing = async {
            if let Some(delay) = kill_after.filter(|_| self.connector.is_started()) {
                tokio::time::sleep(Duration::from_millis(delay)).await;
                self.kill_connector().await?;
                self.start_connector()?;
            }
            anyhow::Ok(())
        };
        let (written, killed) = tokio::join!(writing, killing);
        written.context("the test's SQL failed")?;
        killed
    }

    pub(crate) async fn extend(&mut self) -> Result<()> {
        let open: Vec<usize> = (0..self.unfinished.len()).filter(|&at| self.unfinished[at].session.is_some()).collect();
        let index = if self.unfinished.len() < UNFINISHED_MAX && (open.is_empty() || self.random.random_bool(0.4)) {
            let session = self.servers.connect().await?;
            session.batch_execute("BEGIN").await?;
            let keys = self.free_keys()[..2].to_vec();
            let (name, targets) = (format!("t{}", keys[0]), self.tables.targets());
            self.unfinished.push(Transaction { name, session: Some(session), keys, targets, rows: Vec::new() });
            self.unfinished.len() - 1
        } else if open.is_empty() {
            return Ok(());
        } else {
            pick(&mut self.random, &open)
        };
        let transaction = &mut self.unfinished[index];
        let batch = self.rows.batch(&mut self.random, &transaction.targets, &transaction.keys);
        let (before, after) = pick(
            &mut self.random,
            &[("", ""), ("SAVEPOINT s;", ""), ("SAVEPOINT s;", "RELEASE s"), ("SAVEPOINT s;", "ROLLBACK TO s")],
        );
        let session = transaction.session.as_ref().context("the transaction is prepared")?;
        session.batch_execute(&format!("{before} {} {after}", batch.sql)).await.context("the test's SQL failed")?;
        if !after.starts_with("ROLLBACK") {
            transaction.rows.extend(batch.rows);
        }
        let name = transaction.name.clone();
        self.note(format!("{name}: {before}{} {after}", batch.summary));
        Ok(())
    }

    async fn prepare(&mut self) -> Result<()> {
        self.extend().await?;
        let Some((sql, session)) = self.unfinished.iter_mut().find_map(|transaction| {
            Some((format!("PREPARE TRANSACTION '{}'", transaction.name), transaction.session.take()?))
        }) else {
            return Ok(());
        };
        self.note(&sql);
        Ok(session.batch_execute(&sql).await?)
    }

    async fn finish_one(&mut self) -> Result<()> {
        if self.unfinished.is_empty() {
            return Ok(());
        }
        let transaction = self.unfinished.remove(self.random.random_range(0..self.unfinished.len()));
        let commits = self.random.random_bool(0.75);
        let (name, verb) = (&transaction.name, if commits { "COMMIT" } else { "ROLLBACK" });
        match &transaction.session {
            Some(session) => {
                self.note(format!("{name}: {verb}"));
                session.batch_execute(verb).await?;
            }
            None => self.execute(&format!("{verb} PREPARED '{name}'")).await?,
        }
        if commits {
            self.model.commit(transaction.rows);
        }
        Ok(())
    }

    pub(crate) async fn finish_transactions(&mut self) -> Result<()> {
        while !self.unfinished.is_empty() {
            self.finish_one().await?;
        }
        Ok(())
    }

    /// Runs SQL that would wait for the locks of unfinished transactions.
    async fn execute_exclusively(&mut self, sql: &str) -> Result<()> {
        self.finish_transactions().await?;
        self.execute(sql).await
    }

    /// After a restart or switchover, open transactions have been rolled back and prepared ones remain.
    pub(crate) async fn reconnect(&mut self) -> Result<()> {
        self.unfinished.retain(|transaction| transaction.session.is_none());
        self.admin = self.servers.connect().await?;
        Ok(())
    }

    async fn rename(&mut self) -> Result<()> {
        self.judge_stop().await?;
        let sql = self.tables.rename(&mut self.random);
        self.execute_exclusively(&sql).await?;
        self.write().await?;
        self.connector.include_list = self.tables.include_list();
        if self.setup.include == Include::Name && self.connector.is_started() {
            // Its configuration names a table that no longer exists, so a stop before this restart is not judged.
            self.connector.kill().await?;
            self.start_connector()?;
        }
        Ok(())
    }

    async fn add_child(&mut self) -> Result<()> {
        let is_attached = self.random.random_bool(0.5);
        if !is_attached && self.setup.layout == Layout::Partitioned {
            self.finish_transactions().await?;
        }
        let (sql, target) = self.tables.add_child(&mut self.random, is_attached);
        let keys = self.free_keys();
        let batch = self.rows.batch(&mut self.random, &[target], &keys);
        self.commit(&sql, batch).await
    }

    async fn remove_child(&mut self) -> Result<()> {
        if self.tables.child_count() < 2 {
            return Ok(());
        }
        self.finish_transactions().await?;
        // SELECT cannot find rows that have left the table. The WAL still has them, but if they are sent under the child's
        // name and the publication has other tables too, the connector may be unable to attribute them and applies on.error.
        let is_sent_as_root = self.setup.layout == Layout::Partitioned && self.setup.via_root;
        // A former inheritance child stays in the publication, and is recognized only while its name begins with the root's.
        let is_unrecognizable = self.setup.layout == Layout::Inherited && !self.tables.root().ends_with(".outbox");
        let is_ambiguous = is_unrecognizable || (!is_sent_as_root && self.setup.publication != Publication::Init);
        if is_ambiguous
            || self.setup.mode == Mode::Polling
            || (self.setup.mode == Mode::Snapshot && !self.has_caught_up)
        {
            self.catch_up().await?;
        }
        let sql = self.tables.remove_child(&mut self.random);
        self.execute(&sql).await
    }

    async fn stored_ids(&self) -> Result<HashSet<String>> {
        let rows = self.admin.query(&format!("SELECT id::text FROM {}", self.tables.root()), &[]).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }

    /// Prune may fail while the connector is not keeping up, but must never delete an unpublished row.
    async fn prune(&mut self) -> Result<()> {
        let should_succeed = self.allowed_stop.is_none() && self.random.random_bool(0.5);
        if should_succeed {
            self.catch_up().await?;
            self.write().await?;
        }
        let before = self.stored_ids().await?;
        let wait = if should_succeed { "--wait=30s" } else { "--wait=0s" };
        let mut prune = pin!(self.connector.run(&["outbox", "prune", "--older-than=1d", "--batch=50", wait], None));
        // The application keeps writing. On an idle outbox, the slot that prune waits for advances only every ten seconds.
        let prune = loop {
            match tokio::time::timeout(Duration::from_millis(150), &mut prune).await {
                Ok(output) => break output?,
                Err(_) => self.write_to_every_free_key().await?,
            }
        };
        let deleted = &before - &self.stored_ids().await?;
        self.note(format!("prune {wait} deleted {} of {} rows: {}", deleted.len(), before.len(), prune.text.trim()));
        self.judge_stop().await?;
        let is_excused = !should_succeed || (self.rows_are_hidden && prune.text.contains(ROW_SECURITY));
        ensure!(prune.succeeded || is_excused, "prune failed: {}", prune.text);
        if self.model.check_pruned(&deleted, self.topics.poll().await?).is_ok() {
            return Ok(());
        }
        // The consumer may be lagging.
        self.model.check_pruned(&deleted, &self.topics.read_to_end().await?)
    }

    /// Polling reads such a child like any other. The stream cannot, so the connector must stop and name it.
    async fn add_invisible_child(&mut self) -> Result<()> {
        self.finish_transactions().await?;
        self.catch_up().await?;
        let is_unlogged = !self.tables.needs_publishing() || self.random.random_bool(0.3);
        let (sql, target) = self.tables.add_invisible_child(is_unlogged);
        let batch = self.rows.ordinary(&target, &[KEYS]);
        self.commit(&sql, batch).await?;
        if self.setup.mode == Mode::Polling {
            return self.verify().await;
        }
        self.allowed_stop = target.table.strip_prefix("public.").map(str::to_owned);
        self.write().await?;
        self.expect_stop().await
    }
}
