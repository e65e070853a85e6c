//! The outcome of each fault, command and bad input, in simulated time.

use uuid::Uuid;

use super::model::Input;
use super::simulation::Simulation;
use crate::membership::event::Refusal;
use crate::membership::*;

pub(super) fn formed(size: usize, floor: usize) -> Simulation {
    formed_with(size, floor, |_| {})
}

/// A set that node 0 leads, with one committed record.
pub(super) fn formed_with(size: usize, floor: usize, configure: fn(&mut Settings)) -> Simulation {
    let mut set = Simulation::new(size, floor, None, 0);
    set.model.settings.iter_mut().for_each(configure);
    set.form();
    assert!(set.commits());
    set
}

impl Simulation {
    pub(super) fn view(&self, host: usize) -> View {
        self.model.view(host).expect("the member runs")
    }

    pub(super) fn kill(&mut self, host: usize) {
        self.model.crash(host, true);
    }

    pub(super) fn pass(&mut self, timeouts: u64) {
        self.run_until(timeouts, |_| false);
    }

    /// Waits until `host` sees a leader serve.
    pub(super) fn leader(&mut self, host: usize, timeouts: u64) -> Option<NodeId> {
        self.tick();
        self.run_until(timeouts, |set| set.view(host).leader.is_some());
        self.view(host).leader
    }

    fn refusal(&mut self, host: usize) -> Refusal {
        self.run_until(7, |set| set.model.view(host).is_none());
        match self.model.notices.pop() {
            Some((halted, Action::Halt(refusal))) if halted == host => refusal,
            other => panic!("node {host} has not halted: {other:?}"),
        }
    }

    pub(super) fn assert_whole(&mut self, count: usize) {
        assert!(self.run_until(3, |set| set.is_whole(count)), "{:#?}", self.views().collect::<Vec<_>>());
        assert!(self.commits());
        assert_eq!((self.model.world.violation, self.model.world.unclean_epoch), (None, None));
    }

    /// Promotes a standby that lacks the last `lost` rows, and stops the old primary.
    pub(super) fn fail_over(&mut self, lost: usize) {
        self.model.fail_over(self.history[self.history.len() - 1 - lost]);
        self.model.world.old_primary = None;
    }
}

/// A pair whose leader has committed a record without node 1, which is down.
fn pair_with_a_stale_follower(configure: fn(&mut Settings)) -> Simulation {
    let mut set = formed_with(2, 1, configure);
    set.kill(1);
    assert!(set.commits());
    set
}

#[test]
fn the_first_member_serves_its_data_and_the_floor_rises_as_others_catch_up() {
    let mut set = Simulation::new(3, 2, None, 0);
    (set.model.settings[0].is_empty, set.model.settings[0].first_epoch) = (false, 8);
    set.model.world.hosts[0].log = set.model.logs.add(vec![(7, 0); 3]);
    set.model.start(0);
    set.assert_whole(1);
    assert_eq!((set.view(0).epoch, set.view(0).floor), (8, 1));
    set.fetches[1] = false;
    set.model.start(1);
    set.pass(1);
    assert_eq!((set.view(1).role, set.view(0).floor), (Role::Follower, 1));
    set.fetches[1] = true;
    set.assert_whole(2);
    assert_eq!((set.view(1).floor, set.model.logs.get(set.model.world.hosts[1].log).len()), (2, 5));
}

#[test]
fn members_that_start_together_form_one_set() {
    let mut set = Simulation::new(3, 2, None, 0);
    (0..3).for_each(|host| set.model.start(host));
    set.assert_whole(3);
}

#[test]
fn a_killed_leader_is_replaced_without_a_timeout_and_a_silent_one_after_it() {
    let mut set = formed(3, 2);
    set.kill(0);
    assert!(set.run_until(1, |set| set.is_whole(2)));
    set.model.start(0);
    set.assert_whole(3);
    let (leader, epoch) = (set.view(0).leader.expect("a leader"), set.view(0).epoch);
    (0..3).for_each(|host| set.model.set_cut(leader as usize, host, true));
    assert!(!set.commits());
    set.assert_whole(2);
    assert_eq!(set.view(0).epoch, epoch + 1);
}

#[test]
fn one_follower_that_loses_the_leader_does_not_depose_it() {
    let mut set = formed(3, 2);
    set.model.set_cut(0, 1, true);
    set.pass(2);
    assert_eq!((set.view(2).leader, set.view(2).in_sync), (Some(0), [0, 2].into()));
}

#[test]
fn a_lagging_follower_is_dropped_but_stays_at_the_floor() {
    let mut set = formed(3, 2);
    set.fetches[2] = false;
    set.pass(2);
    assert!(set.commits());
    set.fetches[1] = false;
    set.pass(2);
    let view = set.view(2);
    assert_eq!((view.commits_blocked(), view.in_sync, view.silent), (true, [0, 1].into(), [1].into()));
    assert!(!set.commits());
    set.fetches[2] = true;
    assert!(set.run_until(1, |set| set.view(0).in_sync == [0, 2].into()) && set.commits());
}

#[test]
fn commits_continue_without_the_arbiter_until_a_member_fails_too() {
    let mut set = formed(3, 2);
    set.reaches_arbiter = [false; 4];
    set.pass(1);
    assert!(set.commits());
    set.kill(2);
    assert!(!set.commits() && set.view(0).commits_blocked());
    // A leader that cannot drop the member gives way to a follower that can.
    set.reaches_arbiter[1] = true;
    assert!(set.run_until(1, |set| set.view(0).leader == Some(1)) && set.commits());
}

#[test]
fn the_preferred_leader_goes_first_and_a_crashed_member_last() {
    let mut set = formed(3, 2);
    assert_eq!(set.command(0, Command::SetPreferredLeader { node_id: Some(2) }), Ok(()));
    set.kill(0);
    assert!(set.run_until(1, |set| set.view(1).leader == Some(2)));
    set.model.start(0);
    set.assert_whole(3);
    set.kill(2);
    set.model.settings[2].stopped_cleanly = false;
    set.model.start(2);
    set.assert_whole(3);
    assert_ne!(set.view(2).leader, Some(2));
}

#[test]
fn a_rolling_restart_hands_over_before_each_member_stops() {
    let mut set = formed(3, 2);
    for host in 0..3 {
        set.model.feed(host, Input::Shutdown);
        assert!(set.run_until(1, |set| set.model.view(host).is_none()));
        assert_eq!(set.model.notices.pop(), Some((host, Action::Stop)));
        let (row, _) = Row::decode(set.model.rows.get(set.model.world.primary.row.expect("a row"))).expect("valid");
        assert!(!row.in_sync.contains(&(host as NodeId)));
        set.model.start(host);
        set.assert_whole(3);
    }
}

#[test]
fn a_switchover_needs_a_follower_that_is_in_sync() {
    let mut set = formed(3, 2);
    let to = |node_id| Command::Switchover { to: Some(node_id) };
    assert_eq!(set.command(1, to(2)), Err(CommandError::NotLeader { leader: Some(0) }));
    assert_eq!(set.command(0, to(0)), Err(CommandError::AlreadyLeader(0)));
    assert_eq!(set.command(0, to(5)), Err(CommandError::UnknownMember(5)));
    assert_eq!(set.command(0, to(2)), Ok(()));
    assert_eq!(set.view(2).in_sync.len(), 3);
    set.kill(1);
    set.assert_whole(2);
    assert_eq!(set.command(2, to(1)), Err(CommandError::NotInSync(1)));
    // The leader resumes if its successor cannot write the row.
    set.reaches_arbiter[0] = false;
    assert_eq!(set.command(2, to(0)), Err(CommandError::TimedOut));
    assert!(set.view(2).role == Role::Leader && set.commits());
}

#[test]
fn a_broker_moves_by_adding_switching_over_and_removing() {
    let mut set = formed(2, 1);
    set.model.start(2);
    assert_eq!(set.refusal(2), Refusal::Full { node_id: 2, members: vec![0, 1] });
    assert_eq!(set.command(0, Command::Add { node_id: 1 }), Err(CommandError::AlreadyMember(1)));
    assert_eq!(set.command(0, Command::Add { node_id: 2 }), Ok(()));
    set.model.start(2);
    set.assert_whole(3);
    assert_eq!(set.command(0, Command::Add { node_id: 3 }), Err(CommandError::Full));
    assert_eq!(set.command(0, Command::Remove { node_id: 0 }), Err(CommandError::IsLeader(0)));
    assert_eq!(set.command(0, Command::Switchover { to: Some(2) }), Ok(()));
    assert_eq!(set.command(2, Command::Remove { node_id: 0 }), Ok(()));
    set.assert_whole(2);
    set.model.start(0);
    assert_eq!(set.refusal(0), Refusal::Removed(0));
    assert_eq!(set.command(2, Command::Add { node_id: 0 }), Ok(()));
    set.model.start(0);
    set.assert_whole(3);
}

#[test]
fn a_lower_floor_waits_for_every_member_but_lost_members_can_be_removed() {
    let mut set = formed(3, 2);
    set.kill(2);
    set.assert_whole(2);
    set.model.feed(0, Input::Floor(1));
    set.kill(1);
    assert!(!set.commits());
    assert_eq!(set.command(0, Command::Remove { node_id: 1 }), Err(CommandError::BelowFloor(2)));
    set.model.start(1);
    set.model.start(2);
    assert!(set.run_until(1, |set| set.view(0).floor == 1));
    set.model.feed(0, Input::Floor(2));
    set.assert_whole(3);
    set.kill(2);
    set.assert_whole(2);
    set.kill(1);
    assert!(!set.commits());
    assert_eq!(set.command(0, Command::Remove { node_id: 2 }), Ok(()));
    assert_eq!(set.command(0, Command::Remove { node_id: 1 }), Ok(()));
    set.assert_whole(1);
}

#[test]
fn a_wiped_member_is_not_elected_until_it_has_caught_up() {
    for wiped in 0..2 {
        let mut set = formed(2, 2);
        set.model.wipe(wiped);
        set.fetches[wiped] = false;
        set.model.start(wiped);
        assert!(set.run_until(1, |set| set.view(wiped).role == Role::Follower));
        assert!(set.view(1 - wiped).silent.contains(&(wiped as NodeId)));
        set.kill(1 - wiped);
        assert_eq!(set.leader(wiped, 2), None);
        set.fetches[wiped] = true;
        set.model.start(1 - wiped);
        set.assert_whole(2);
    }
}

#[test]
fn a_leader_with_a_failed_log_hands_over_and_rebuilds_it() {
    let mut set = formed(3, 2);
    set.model.feed(0, Input::LogFailed);
    assert!(set.run_until(1, |set| set.model.world.lost_disks == 1));
    set.assert_whole(3);
    assert_eq!(set.view(0).leader, Some(1));
}

#[test]
fn no_log_is_discarded_while_every_member_has_a_failed_one() {
    let mut set = formed(3, 2);
    (0..3).for_each(|host| set.model.feed(host, Input::LogFailed));
    set.pass(2);
    assert_eq!((set.model.world.lost_disks, set.view(1).leader), (0, Some(0)));
}

#[test]
fn members_that_all_change_their_addresses_find_each_other() {
    let mut set = formed(2, 2);
    for host in 0..2 {
        set.kill(host);
        set.model.world.hosts[host + 2] = std::mem::take(&mut set.model.world.hosts[host]);
        let Member { node_id, directory_id, .. } = set.model.settings[host].member;
        let moved = &mut set.model.settings[host + 2].member;
        (moved.node_id, moved.directory_id) = (node_id, directory_id);
        set.model.start(host + 2);
    }
    set.assert_whole(2);
}

#[test]
fn a_directory_with_other_data_is_refused() {
    let mut set = formed_with(2, 1, |settings| settings.size = 3);
    set.model.settings[2].is_empty = false;
    set.model.start(2);
    let (own, found) = ("cluster-2".to_owned(), "cluster-0".to_owned());
    assert_eq!(set.refusal(2), Refusal::OtherCluster { own, found: found.clone() });
    set.model.settings[2].cluster_id = found;
    set.model.start(2);
    assert_eq!(set.refusal(2), Refusal::NotEmpty);
    assert_eq!(set.model.world.hosts[2].saved, None);
}

#[test]
fn a_duplicate_node_id_is_refused_with_an_empty_or_a_copied_directory() {
    for (node_id, is_copy) in [(0, false), (1, false), (0, true), (1, true)] {
        let mut set = formed(2, 1);
        let version = |set: &Simulation| set.model.world.primary.row.map(|row| set.model.rows.get(row).version);
        let before = version(&set);
        set.model.settings[3].member.node_id = node_id;
        if is_copy {
            set.model.settings[3].member.directory_id = Uuid::from_u128(node_id as u128);
            set.model.world.hosts[3].saved = set.model.world.hosts[node_id as usize].saved;
        }
        set.model.start(3);
        assert_eq!(set.refusal(3), Refusal::DuplicateNodeId { node_id, address: format!("host:{node_id}") });
        set.assert_whole(2);
        assert_eq!(version(&set), before);
    }
}

#[test]
fn a_replaced_directory_does_not_take_its_node_id_back() {
    let mut set = formed(2, 1);
    set.kill(1);
    set.model.settings[3].member.node_id = 1;
    set.model.start(3);
    set.assert_whole(2);
    set.kill(3);
    set.model.start(1);
    assert_eq!(set.refusal(1), Refusal::Replaced(1));
}

#[test]
fn an_advertised_address_that_is_taken_or_unreachable_is_refused() {
    let mut set = formed_with(2, 1, |settings| {
        let address = Address { host: "host".to_owned(), port: 9000 + settings.member.node_id as u16 };
        (settings.size, settings.member.listeners) = (3, [("PLAINTEXT".to_owned(), address)].into());
    });
    set.model.settings[3].member.listeners = set.model.settings[1].member.listeners.clone();
    set.model.start(3);
    assert_eq!(set.refusal(3), Refusal::DuplicateAddress { node_id: 1, address: "host:9001".to_owned() });
    set.model.settings[2].member.peer_address = "host:6".to_owned();
    set.model.start(2);
    assert_eq!(set.refusal(2), Refusal::Unreachable("host:6".to_owned()));
    assert_eq!(set.view(0).members.len(), 2);
}

#[test]
fn a_member_that_nobody_can_reach_is_not_ready_and_does_not_lead() {
    let mut set = formed(3, 2);
    assert_eq!(set.command(0, Command::SetPreferredLeader { node_id: Some(2) }), Ok(()));
    set.kill(2);
    set.model.settings[2].member.peer_address = "host:6".to_owned();
    set.model.start(2);
    set.pass(1);
    set.assert_whole(3);
    assert!(!set.view(2).is_reachable && set.view(1).is_reachable);
    assert_eq!(set.command(0, Command::Switchover { to: Some(2) }), Err(CommandError::NotInSync(2)));
    set.kill(0);
    set.assert_whole(2);
    assert_eq!(set.view(2).leader, Some(1));
}

/// Ways for the arbiter to lose the last row.
const ROLLBACKS: [fn(&mut Simulation); 3] = [
    |set| set.fail_over(1),
    |set| set.model.world.primary.row = set.history[set.history.len() - 2],
    |set| set.model.world.primary.row = None,
];

#[test]
fn a_lost_row_is_repaired_once_every_member_has_responded() {
    for roll_back in ROLLBACKS {
        let mut set = pair_with_a_stale_follower(|_| {});
        roll_back(&mut set);
        assert!(set.run_until(1, |set| set.view(0).arbiter == ArbiterState::Repairing { missing: vec![1] }));
        assert!(set.commits());
        set.model.start(1);
        set.assert_whole(2);
        assert_eq!((set.view(1).epoch, set.command(1, Command::Repair)), (1, Err(CommandError::RepairNotNeeded)));
    }
}

#[test]
fn a_stale_member_is_not_elected_after_a_failover_unless_an_operator_accepts_the_loss() {
    let mut set = pair_with_a_stale_follower(|_| {});
    set.kill(0);
    set.fail_over(1);
    set.model.start(1);
    assert_eq!(set.leader(1, 2), None);
    assert_eq!(set.command(1, Command::Repair), Ok(()));
    assert_eq!(set.leader(1, 1), Some(1));
    set.model.start(0);
    assert!(set.run_until(1, |set| set.is_whole(2)) && set.view(0).unclean_epoch.is_some());
}

#[test]
fn a_repair_needs_no_operator_while_fewer_members_than_the_floor_are_missing() {
    for (missing, lost_rows) in [(0, 0), (0, 2), (2, 0), (2, 2)] {
        let mut set = formed(3, 2);
        set.kill(missing);
        set.fail_over(lost_rows);
        set.assert_whole(2);
        set.model.start(missing);
        set.assert_whole(3);
    }
}

#[test]
fn a_lossless_failover_needs_no_repair() {
    let mut set = formed_with(3, 2, |settings| settings.is_lossless = true);
    set.kill(0);
    set.fail_over(0);
    set.assert_whole(2);
}

#[test]
fn a_set_follows_an_upgrade_once_all_members_are_present() {
    for (size, floor) in [(1, 1), (2, 1), (3, 2)] {
        for stopped in 0..=size {
            let mut set = formed(size, floor);
            set.model.world.primary.identity.system_id = 8;
            (0..stopped).for_each(|host| set.kill(host));
            for host in 0..stopped {
                set.pass(3);
                assert!(set.views().all(|view| view.arbiter == ArbiterState::OtherSystem { found: 8, expected: 7 }));
                set.model.start(host);
            }
            set.pass(3);
            set.assert_whole(size);
            assert!(set.views().all(|view| view.arbiter == ArbiterState::Current));
        }
    }
}

#[test]
fn an_older_row_on_another_system_or_an_earlier_timeline_needs_an_operator() {
    for (server, state) in [
        (ArbiterServer { system_id: 8, timeline: 1 }, ArbiterState::OtherSystem { found: 8, expected: 7 }),
        (ArbiterServer { system_id: 7, timeline: 1 }, ArbiterState::EarlierTimeline { found: 1, expected: 2 }),
    ] {
        let mut set = formed(3, 2);
        let older = set.model.world.primary.row;
        set.fail_over(0);
        set.pass(1);
        (set.model.world.primary.identity, set.model.world.primary.row) = (server, older);
        set.pass(3);
        assert!(set.view(0).arbiter == state && set.commits());
        assert_eq!(set.command(2, Command::Repair), Ok(()));
        set.assert_whole(3);
        assert_eq!(set.view(0).epoch, 1);
    }
}

#[test]
fn a_wiped_member_waits_for_a_missing_row_instead_of_creating_another_cluster() {
    for system_id in [7, 8] {
        let mut set = formed(3, 2);
        set.model.wipe(2);
        set.assert_whole(2);
        (set.model.world.primary.row, set.model.world.primary.identity.system_id) = (None, system_id);
        set.pass(1);
        set.model.start(2);
        set.pass(1);
        if system_id == 8 {
            assert_eq!((set.view(2).arbiter, set.model.world.hosts[2].saved), (ArbiterState::Placeholder, None));
            assert!(set.commits());
            assert_eq!(set.command(0, Command::Repair), Ok(()));
        }
        set.assert_whole(3);
    }
}

#[test]
fn a_stale_members_placeholder_permits_no_election() {
    let mut set = pair_with_a_stale_follower(|_| {});
    set.kill(0);
    set.model.world.primary.row = None;
    set.model.start(1);
    assert_eq!(set.leader(1, 2), None);
    assert_eq!(set.model.world.primary.row.map(|row| set.model.rows.get(row).version), Some(0));
    set.model.start(0);
    set.assert_whole(2);
}

#[test]
fn the_fields_of_a_later_release_are_kept_and_do_not_disturb_the_set() {
    const FIELD: &str = r#""racks":{"1":["a",18446744073709551615]}"#;
    let mut set = formed(3, 2);
    let stored = |set: &Simulation| set.model.rows.get(set.model.world.primary.row.expect("a row")).clone();
    let own = stored(&set);
    let document = own.document.replace(r#""failures":"#, &format!(r#"{FIELD},"failures":"#));
    set.model.world.primary.row = Some(set.model.rows.add(ArbiterRow { document: document.clone(), ..own.clone() }));
    set.pass(1);
    assert_eq!(stored(&set).version, own.version, "the same row with another field is no rollback");
    set.model.world.primary.row = Some(set.model.rows.add(ArbiterRow { document, version: own.version + 1, ..own }));
    set.pass(1);
    set.model.wipe(0);
    set.model.start(0);
    set.assert_whole(3);
    assert!(stored(&set).document.contains(FIELD));
    let status = set.model.machines.get(set.model.world.hosts[0].machine.expect("running")).status();
    let received: Option<Status> = serde_json::from_value(serde_json::json!(status)).expect("valid");
    assert!(received.as_ref() == status && serde_json::json!(received).to_string().contains(FIELD));
}

#[test]
fn a_row_that_is_damaged_or_of_another_cluster_is_never_overwritten() {
    let mut set = formed(2, 1);
    let own = set.model.rows.get(set.model.world.primary.row.expect("a row")).clone();
    for (from, to, state) in [
        ("\"format\":1", "\"format\":2", ArbiterState::Unreadable),
        ("\"leader\":0", "\"leader\":9", ArbiterState::Unreadable),
        ("cluster-0", "other", ArbiterState::OtherCluster("other".to_owned())),
    ] {
        let row = Some(set.model.rows.add(ArbiterRow { document: own.document.replace(from, to), ..own.clone() }));
        set.model.world.primary.row = row;
        set.pass(1);
        assert_eq!(set.command(0, Command::Repair), Err(CommandError::Arbiter(state.to_string())));
        assert!(set.commits() && set.model.world.primary.row == row);
    }
    set.kill(1);
    set.model.start(1);
    assert!(matches!(set.refusal(1), Refusal::OtherCluster { .. }));
}

#[test]
fn an_unclean_election_is_a_last_resort() {
    let mut set = pair_with_a_stale_follower(|_| {});
    set.fetches[1] = false;
    set.model.start(1);
    set.pass(1);
    assert_eq!(set.command(1, Command::ElectUnclean), Err(CommandError::ElectionNotNeeded(0)));
    set.kill(0);
    assert_eq!(set.leader(1, 4), None);
    assert_eq!(set.command(1, Command::ElectUnclean), Ok(()));
    assert!(set.view(1).unclean_epoch == Some(2) && set.commits());
}

#[test]
fn an_automatic_unclean_election_spares_a_leader_that_is_only_cut_off() {
    let mut set = pair_with_a_stale_follower(|settings| settings.elects_uncleanly = true);
    set.model.set_cut(0, 1, true);
    set.model.start(1);
    set.pass(5);
    assert_eq!(set.view(0).epoch, 1);
    set.kill(0);
    assert_eq!((set.leader(1, 4), set.view(1).unclean_epoch), (Some(1), Some(2)));
}

#[test]
fn the_secret_is_only_in_the_arbiter_and_on_disk() {
    let set = formed(2, 1);
    let [first, second] = [0, 1].map(|host| set.model.saved.get(set.model.world.hosts[host].saved.expect("saved")));
    let restored: Saved = serde_json::from_slice(&serde_json::to_vec(second).expect("JSON")).expect("valid");
    assert_eq!(restored, *first);
    let secret = String::from_utf8_lossy(first.secret.as_bytes());
    let machine = set.model.machines.get(set.model.world.hosts[0].machine.expect("running"));
    let row = set.model.rows.get(set.model.world.primary.row.expect("a row"));
    let shown = format!("{machine:?} {row:?} {}", serde_json::to_string(&machine.status()).expect("JSON"));
    assert!(row.document.contains(&*secret) && !shown.contains(&*secret));
}
