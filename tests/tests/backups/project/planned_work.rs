//! Switches, upgrades and restrictions that a provider or a team applies on purpose.

use std::net::SocketAddr;

use anyhow::Result;
use pillion_test_kit::wait_for;
use pillion_test_postgres::Server;
use pillion_tests::proxy::Proxy;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{Project, SERVICES, TEN_SLOTS, address, new_server, until_healthy, until_problems};
use crate::scene::{EVENTS, consume, lines, until};

/// Functions that hosted services reserve for their own roles.
const RESERVED_FUNCTIONS: &str =
    "^pg_(control_.*|walfile_name.*|last_xact_replay_timestamp|last_wal_.*|ls_.*|stat_file|read_.*file)$";

fn timer(number: u32) -> String {
    format!(
        "INSERT INTO pillion.scheduled_events (aggregatetype, aggregateid, type, payload, deliver_at)
         VALUES ('order', 'k', 'TimedOut', '{number}', now())"
    )
}

async fn set_read_only(server: &Server, is_read_only: bool) -> Result<()> {
    let client = server.connect().await?;
    client.batch_execute(&format!("ALTER SYSTEM SET default_transaction_read_only = {is_read_only}")).await?;
    client.batch_execute("SELECT pg_reload_conf()").await?;
    until(&client, &format!("SELECT current_setting('default_transaction_read_only')::bool = {is_read_only}")).await
}

/// Returns the address of a proxy that misspells the command, so that the server refuses it.
async fn refuse_timeline_history(server: SocketAddr) -> Result<SocketAddr> {
    const COMMAND: &[u8] = b"TIMELINE_HISTORY";
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let relay = move |client: TcpStream| async move {
        let (mut requests, mut to_client) = client.into_split();
        let (mut responses, mut to_server) = TcpStream::connect(server).await?.into_split();
        let forward = async {
            let mut buffer = Vec::new();
            while requests.read_buf(&mut buffer).await? > 0 {
                if let Some(start) = buffer.windows(COMMAND.len()).position(|window| window == COMMAND) {
                    buffer[start] = b'X';
                }
                to_server.write_all(&std::mem::take(&mut buffer)).await?;
                buffer.reserve(1 << 16);
            }
            std::io::Result::Ok(0)
        };
        tokio::select! { ended = forward => ended, ended = tokio::io::copy(&mut responses, &mut to_client) => ended }
    };
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client));
        }
    });
    Ok(address)
}

impl Project {
    /// Points the address at another server, and leaves the connections to the former one open.
    fn switch_to(&mut self, server: Server) -> Server {
        self.proxy.redirect(address(&server));
        std::mem::replace(&mut self.postgres, server)
    }

    async fn drop_pillions_slots(&self) -> Result<()> {
        self.execute(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name ~ '^pillion'",
        )
        .await
    }

    /// A server that follows this one by logical replication.
    async fn start_green(&self) -> Result<Server> {
        let green = new_server(TEN_SLOTS).await?;
        green.connect().await?.batch_execute("CREATE ROLE relay LOGIN REPLICATION").await?;
        for name in SERVICES {
            self.run_tool("pg_dump", name, &["--schema-only", "-f", name]).await?;
            let mut restore = pillion_test_kit::tool(green.binaries().join("pg_restore"));
            let target = format!("postgresql://postgres@{}/{name}", address(&green));
            pillion_test_kit::program::succeed(restore.args(["-d", &target]).arg(self.path(name))).await?;

            self.postgres.connect_to(name).await?.batch_execute("CREATE PUBLICATION blue FOR ALL TABLES").await?;
            let source = format!("postgresql://postgres@{}/{name}", address(&self.postgres));
            let copy = green.connect_to(name).await?;
            copy.batch_execute(&format!("CREATE SUBSCRIPTION green_{name} CONNECTION '{source}' PUBLICATION blue"))
                .await?;
            until(&copy, "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel").await?;
        }
        Ok(green)
    }

    /// Ends the replication as a provider's switchover does, which also advances the sequences.
    async fn switch_over(&mut self, green: Server) -> Result<Server> {
        let blue = self.orders().await?;
        let lsn: String = blue.query_one("SELECT pg_current_wal_lsn()::text", &[]).await?.get(0);
        until(&blue, &format!("SELECT bool_and(confirmed_flush_lsn >= '{lsn}') FROM pg_replication_slots")).await?;
        for name in SERVICES {
            let query = "SELECT concat(string_agg(format('SELECT setval(%L, %s);', schemaname || '.' || sequencename, last_value), ''))
                FROM pg_sequences WHERE last_value IS NOT NULL";
            let advance: String = self.postgres.connect_to(name).await?.query_one(query, &[]).await?.get(0);
            let copy = green.connect_to(name).await?;
            copy.batch_execute(&format!("DROP SUBSCRIPTION green_{name}")).await?;
            copy.batch_execute(&advance).await?;
        }
        set_read_only(&self.postgres, true).await?;
        Ok(self.switch_to(green))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_part_follows_a_switch_while_the_former_primary_keeps_running() -> Result<()> {
    for settings in ["", "source.mode = 'polling'"] {
        let mut project = Project::new(TEN_SLOTS, settings).await?;
        let running = project.run_with_history().await?;
        let standby = project.postgres.standby("next", &[]).await?;
        project.send(4..=4).await?;
        set_read_only(&project.postgres, true).await?;
        standby.catch_up_with(&project.postgres).await?;
        standby.promote().await?;
        let _former = project.switch_to(standby);

        project.send(5..=5).await?;
        project.assert_delivered(&running, 5).await?;
        project.execute(&timer(6)).await?;
        project.assert_delivered(&running, 6).await?;
        until_healthy(&running).await?;
    }
    Ok(())
}

/// Such a setting does not reach the sessions that pillion already has.
#[tokio::test(flavor = "multi_thread")]
async fn every_part_follows_a_switch_from_read_only_databases() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, "").await?;
    let running = project.run_with_history().await?;
    let promoted = project.copy_server().await?;
    for name in SERVICES {
        let statement = format!("ALTER DATABASE {name} SET default_transaction_read_only = on");
        project.postgres.connect().await?.batch_execute(&statement).await?;
    }
    let _former = project.switch_to(promoted);
    project.send(4..=4).await?;
    project.execute(&timer(5)).await?;
    project.assert_delivered(&running, 5).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_without_a_connector_follows_a_switch_from_a_read_only_database() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    let receiver = Proxy::raw(address(&project.postgres)).await?;
    project.delete_section("connector.payments")?;
    let url = format!("postgresql://relay@{}/payments", receiver.address());
    project.edit("pillion.toml", "${env:PAYMENTS_DATABASE_URL}", &url)?;
    let _running = project.run_with_history().await?;

    let promoted = project.copy_server().await?;
    project.execute("ALTER DATABASE payments SET default_transaction_read_only = on").await?;
    receiver.redirect(address(&promoted));
    project.send(4..=4).await?;
    let payments = promoted.connect_to("payments").await?;
    until(&payments, "SELECT count(*) = 4 FROM pillion.received_events").await?;
    let sessions = "SELECT count(*) = 0 FROM pg_stat_activity WHERE datname = 'payments' AND usename = 'relay'";
    until(&project.orders().await?, sessions).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_server_is_drained_and_reported() -> Result<()> {
    let project = Project::new(TEN_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    project.send(4..=5).await?;
    set_read_only(&project.postgres, true).await?;

    let running = project.run().await?;
    wait_for("the events", || async { Ok((consume(&running, EVENTS).await? == lines(1..=5)).then_some(())) }).await?;
    let problems = until_problems(&running, |list| list.contains("database-read-only")).await?;
    assert!(problems.contains("its address leads to no writable server"), "{problems}");

    set_read_only(&project.postgres, false).await?;
    project.send(6..=6).await?;
    project.assert_delivered(&running, 6).await?;
    until_healthy(&running).await
}

/// The steps are those of docs/failover.md.
#[tokio::test(flavor = "multi_thread")]
async fn a_blue_green_upgrade_loses_nothing_and_runs_no_ddl_on_the_blue_server() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    project.drop_pillions_slots().await?;
    project.send(4..=4).await?;
    let green = project.start_green().await?;
    for name in SERVICES {
        let guard = "CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$
            BEGIN RAISE 'replication is degraded by %', tg_tag; END $$;
            CREATE EVENT TRIGGER refuse ON ddl_command_start EXECUTE FUNCTION refuse()";
        project.postgres.connect_to(name).await?.batch_execute(guard).await?;
    }

    let running = project.run().await?;
    project.send(5..=5).await?;
    project.assert_delivered(&running, 5).await?;
    until_healthy(&running).await?;
    project.stop(running).await?;
    project.drop_pillions_slots().await?;
    project.send(6..=6).await?;
    assert!(!project.postgres.log().contains("replication is degraded"), "{}", project.postgres.log());
    until(&project.orders().await?, "SELECT count(*) = 0 FROM pg_largeobject_metadata").await?;

    let _blue = project.switch_over(green).await?;
    project.send(7..=7).await?;
    let running = project.run().await?;
    project.assert_delivered(&running, 7).await?;
    until_healthy(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clean_failover_needs_no_timeline_history() -> Result<()> {
    let mut project = Project::new(TEN_SLOTS, "").await?;
    project.stop(project.run_with_history().await?).await?;
    project.replace_server(project.copy_server().await?);
    project.proxy.redirect(refuse_timeline_history(address(&project.postgres)).await?);
    project.send(4..=5).await?;

    let running = project.run().await?;
    project.assert_delivered(&running, 5).await?;
    let log = running.log();
    assert!(log.contains("does not report where that began") && !log.contains("gone back in time"), "{log}");
    until_healthy(&running).await
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_functions_fail_neither_a_failover_nor_a_status_command() -> Result<()> {
    for settings in ["", "source.mode = 'polling'"] {
        let mut project = Project::new(TEN_SLOTS, settings).await?;
        for name in SERVICES {
            let revoke = format!(
                "DO $$ DECLARE it regprocedure; BEGIN
                   FOR it IN SELECT oid FROM pg_proc WHERE proname ~ '{RESERVED_FUNCTIONS}' LOOP
                     EXECUTE format('REVOKE EXECUTE ON FUNCTION %s FROM PUBLIC', it);
                   END LOOP;
                 END $$"
            );
            project.postgres.connect_to(name).await?.batch_execute(&revoke).await?;
        }
        project.stop(project.run_with_history().await?).await?;
        project.replace_server(project.copy_server().await?);
        project.send(4..=5).await?;

        let running = project.run().await?;
        project.assert_delivered(&running, 5).await?;
        until_healthy(&running).await?;
        for line in [
            "status",
            "doctor",
            "outbox status",
            "outbox audit",
            "outbox prune --older-than 1h",
            "recover --dry-run",
            "subscription list",
            "backup now",
        ] {
            project.command(line).succeed().await?;
        }
    }
    Ok(())
}
