//! Disks that have gone back, copies of the database, lost routes and weaker settings, in simulated time.

use super::model::{Input, Server};
use super::scenarios::{formed, formed_with};
use super::simulation::Simulation;
use crate::membership::*;

impl Simulation {
    /// Stops a member, whose log then lacks its last record.
    fn go_back(&mut self, host: usize) {
        let log = self.model.shortened(host, 1);
        self.model.go_back(host, log, self.model.world.hosts[host].saved);
    }

    fn waiting_for(&self, host: usize) -> Vec<NodeId> {
        self.view(host).waiting_for.into_iter().collect()
    }

    /// Lets a member use a copy of the database for a session timeout, while the others use the real one.
    fn run_on_copy(&mut self, host: usize, timeline: u32, row: Option<super::table::Id>) {
        let identity = ArbiterServer { timeline, ..self.model.world.primary.identity };
        (self.model.world.old_primary, self.uses_copy[host]) = (Some(Server { identity, row }), true);
        self.model.start(host);
        for _ in 0..3 {
            let is_disturbed = |set: &Self| (0..2).any(|other| set.view(other).arbiter != ArbiterState::Current);
            assert!(!self.run_until(1, is_disturbed));
            assert!(self.commits());
        }
    }
}

#[test]
fn a_member_whose_log_went_back_leads_with_the_others_records() {
    for size in [2, 3] {
        let mut set = formed_with(size, size - 1, |settings| settings.stopped_cleanly = true);
        assert_eq!(set.command(0, Command::SetPreferredLeader { node_id: Some(1) }), Ok(()));
        (0..size).for_each(|host| set.kill(host));
        set.go_back(1);
        set.model.start(1);
        assert_eq!((set.leader(1, 8), set.waiting_for(1).len()), (None, size - 1));
        (0..size).filter(|host| *host != 1).for_each(|host| set.model.start(host));
        set.assert_whole(size);
        assert_eq!((set.view(0).leader, set.model.logs.get(set.model.world.committed).len()), (Some(1), 2));
    }
}

#[test]
fn a_recovery_does_without_one_of_three_only_after_a_while_and_with_two_undamaged_members() {
    for (in_doubt, does_without) in [(0..0, true), (0..1, false), (0..2, false)] {
        let mut set = formed(3, 2);
        (0..3).for_each(|host| set.kill(host));
        (0..2).for_each(|host| set.model.start(host));
        in_doubt.for_each(|host| set.model.feed(host, Input::InDoubt));
        assert_eq!((set.leader(0, 4), set.waiting_for(0)), (None, vec![2]));
        assert_eq!(set.leader(0, 3).is_some(), does_without);
        set.model.start(2);
        set.assert_whole(3);
    }
}

#[test]
fn one_restarted_in_sync_member_waits_for_the_other_until_an_operator_accepts_the_loss() {
    let mut set = formed(3, 2);
    set.kill(2);
    set.assert_whole(2);
    (0..2).for_each(|host| set.kill(host));
    [0, 2].into_iter().for_each(|host| set.model.start(host));
    assert_eq!((set.leader(0, 8), set.waiting_for(2)), (None, vec![1]));
    assert_eq!(set.command(0, Command::Remove { node_id: 1 }), Err(CommandError::Recovering(vec![1])));
    assert_eq!(set.command(0, Command::ElectUnclean), Ok(()));
    assert!(set.view(0).unclean_epoch.is_some() && set.commits());
}

#[test]
fn any_two_members_recover_an_idle_set_whose_members_crashed_one_after_the_other() {
    let mut set = formed(3, 2);
    for host in [2, 1, 0] {
        set.kill(host);
        set.tick();
    }
    (1..3).for_each(|host| set.model.start(host));
    assert!(set.leader(1, 7).is_some());
    set.assert_whole(2);
}

#[test]
fn a_member_stays_in_doubt_through_a_restart_until_it_is_verified() {
    let mut set = formed(3, 2);
    set.fetches[1] = false;
    set.model.feed(1, Input::InDoubt);
    set.tick();
    set.kill(1);
    set.model.start(1);
    set.tick();
    assert_eq!(set.view(1).standing, Standing::InDoubt);
    set.fetches[1] = true;
    set.assert_whole(3);
    set.kill(1);
    set.model.start(1);
    assert_eq!(set.view(1).standing, Standing::Unverified);
}

#[test]
fn a_full_follower_keeps_fetching_and_discards_nothing() {
    let mut set = formed(3, 2);
    set.model.feed(2, Input::DiskFull);
    assert!(set.run_until(1, |set| set.view(0).in_sync.len() == 2) && set.commits());
    set.pass(4);
    assert_eq!((set.model.world.lost_disks, set.model.world.hosts[2].log), (0, set.model.world.committed));
    set.model.feed(2, Input::LogRecovered);
    set.assert_whole(3);
}

#[test]
fn an_empty_node_on_a_copy_of_the_database_takes_no_seat() {
    for timeline in [1, 2] {
        let mut set = formed(3, 2);
        set.kill(2);
        set.assert_whole(2);
        let row = set.model.world.primary.row;
        set.model.settings[3].member.node_id = 2;
        set.run_on_copy(3, timeline, row);
        assert_eq!((set.view(3).role, set.model.world.primary.row), (Role::Joining, row));
        set.kill(3);
        set.model.start(2);
        set.assert_whole(3);
    }
}

#[test]
fn a_member_on_a_copy_of_the_database_disturbs_nobody_and_returns_by_itself() {
    for timeline in [1, 2] {
        let mut set = formed(3, 2);
        let (row, epoch) = (set.model.world.primary.row, set.view(0).epoch);
        set.kill(2);
        set.assert_whole(2);
        set.run_on_copy(2, timeline, row);
        assert_eq!(set.view(0).in_sync, [0, 1].into());
        set.kill(2);
        (set.model.world.old_primary, set.uses_copy[2]) = (None, false);
        set.model.start(2);
        set.assert_whole(3);
        assert_eq!(set.view(0).epoch, epoch);
    }
}

#[test]
fn members_find_each_others_new_addresses_after_a_failover() {
    let mut set = formed(2, 2);
    (0..2).for_each(|host| set.kill(host));
    set.fail_over(0);
    for host in 0..2 {
        set.model.world.hosts[host + 2] = std::mem::take(&mut set.model.world.hosts[host]);
        let Member { node_id, directory_id, .. } = set.model.settings[host].member;
        let moved = &mut set.model.settings[host + 2].member;
        (moved.node_id, moved.directory_id) = (node_id, directory_id);
        set.model.start(host + 2);
    }
    set.assert_whole(2);
}

#[test]
fn a_leader_without_a_route_to_a_database_hands_over_to_a_member_with_one() {
    let mut set = formed(3, 2);
    set.reaches_arbiter[0] = false;
    assert!(set.run_until(3, |set| set.view(0).leader == Some(1)));
    set.reaches_arbiter[0] = true;
    set.assert_whole(3);
    [0, 1].into_iter().for_each(|host| set.model.feed(host, Input::SourcesChecked(false)));
    set.pass(3);
    assert!(set.view(2).leader == Some(1) && set.view(2).leader_lacks_sources);
    set.model.feed(2, Input::SourcesChecked(true));
    assert!(set.run_until(3, |set| set.view(0).leader == Some(2)));
}

#[test]
fn a_member_with_weaker_security_leads_only_once_every_member_is_weaker() {
    let mut set = formed_with(2, 1, |settings| settings.protections = ["ACLs".to_owned()].into());
    let weaken = |set: &mut Simulation, host: usize| {
        set.kill(host);
        set.model.settings[host].protections.clear();
        set.model.start(host);
    };
    weaken(&mut set, 1);
    set.assert_whole(2);
    assert_eq!(set.view(0).missing_protections, [(1, vec!["ACLs".to_owned()])].into());
    let refusal = CommandError::WeakerSecurity(1, "ACLs".to_owned());
    assert_eq!(set.command(0, Command::Switchover { to: Some(1) }), Err(refusal));
    set.kill(0);
    assert_eq!(set.leader(1, 8), None);
    weaken(&mut set, 0);
    set.assert_whole(2);
    assert!(set.view(0).missing_protections.is_empty());
}

#[test]
fn a_status_that_a_later_one_has_overtaken_is_ignored_unless_its_sender_numbers_none() {
    for (sequences, in_sync) in [([2, 1], 3), ([0, 0], 2)] {
        let mut set = formed(3, 2);
        set.kill(2);
        set.assert_whole(2);
        let earlier = set.model.status(0).expect("the leader runs");
        set.model.start(2);
        set.assert_whole(3);
        let later = set.model.status(0).expect("the leader runs");
        for ((status, dialed), sequence) in [(later, None), (earlier, Some(0))].into_iter().zip(sequences) {
            let status = set.model.statuses.add(set.model.statuses.get(status).numbered(sequence));
            set.model.feed(2, Input::Status { status, dialed });
        }
        assert_eq!(set.view(2).live_in_sync().count(), in_sync);
    }
}

#[test]
fn records_that_cannot_be_copied_are_awaited_until_a_repair_or_an_operators_election() {
    for (is_in_sync, is_repaired) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut set = formed_with(2, 1, |settings| settings.stopped_cleanly = true);
        set.kill(1);
        assert!(is_in_sync || set.run_until(2, |set| set.view(0).in_sync.len() == 1));
        set.kill(0);
        set.go_back(0);
        set.model.unreadable = Some(1);
        set.model.start(0);
        set.pass(1);
        set.model.start(1);
        assert_eq!((set.leader(0, 12), set.waiting_for(0)), (None, vec![1]));
        assert!((0..2).all(|host| set.view(host).would_lose_records));
        if is_repaired {
            set.model.unreadable = None;
            set.assert_whole(2);
        } else {
            assert_eq!(set.command(0, Command::ElectUnclean), Ok(()));
            assert!(set.view(0).unclean_epoch.is_some() && set.commits());
        }
    }
}
