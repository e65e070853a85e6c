//! Single behaviours of consumer groups and share groups.

use std::sync::Arc;
use std::time::Duration;

use pillion_wire::ErrorCode;

use super::super::super::action::Answer;
use super::super::super::modern::cluster::Cluster;
use super::super::super::modern::heartbeat::MemberHeartbeat;
use super::super::super::modern::record::{Kind, ModernRecord};
use super::super::super::modern::regex::Resolved;
use super::super::super::modern::share_topics::ShareTopicsChange;
use super::super::super::record::GroupRecord;
use super::super::harness::{GROUP, Harness};
use super::{joining, owning, setup};
use crate::coordinator::runtime::CoordinatorMemory;

/// The coordinators' pool in a process that is limited to 64 MB.
const POOL_OF_64_MB: usize = 64_000_000 / 100 * 60 / 100 * 12;

#[test]
fn a_partition_moves_only_after_its_owner_has_revoked_it() {
    let (mut harness, cluster) = setup(2, |_| {});
    let all = cluster.partitions("orders");
    let a = harness.beat(&joining("a")).unwrap();
    assert_eq!((a.assignment, a.interval), (Some(all.clone()), Duration::from_secs(5)));
    let b = harness.beat(&joining("b")).unwrap();
    assert_eq!(b.assignment, Some(Vec::new()));
    assert!(b.interval < Duration::from_secs(1), "a waiting member asks again soon");
    let told = harness.beat(&owning("a", a.epoch, &all)).unwrap();
    assert_eq!((told.epoch, told.assignment.as_deref()), (a.epoch, Some(&all[..1])));
    assert_eq!(harness.beat(&owning("b", b.epoch, &[])).unwrap().assignment, None);
    assert_eq!(harness.commit_partition("a", a.epoch, all[1]), ErrorCode::None);
    assert_eq!(harness.beat(&owning("a", a.epoch, &all[..1])).unwrap().epoch, b.epoch);
    assert_eq!(harness.beat(&owning("b", b.epoch, &[])).unwrap().assignment.as_deref(), Some(&all[1..]));

    assert_eq!(harness.commit_partition("a", a.epoch, all[0]), ErrorCode::None, "it has owned this one since then");
    assert_eq!(harness.commit_partition("a", a.epoch, all[1]), ErrorCode::StaleMemberEpoch);
    assert_eq!(harness.beat(&owning("a", a.epoch, &all)), Err(ErrorCode::FencedMemberEpoch));
    let repeated = harness.beat(&owning("a", a.epoch, &all[..1])).unwrap();
    assert_eq!((repeated.epoch, repeated.assignment.as_deref()), (b.epoch, Some(&all[..1])), "its response was lost");
}

#[test]
fn a_member_that_does_not_revoke_in_time_is_removed() {
    let (mut harness, cluster) = setup(2, |_| {});
    let all = cluster.partitions("orders");
    let (a, b) = (harness.beat(&joining("a")).unwrap(), harness.beat(&joining("b")).unwrap());
    for _ in 0..4 {
        harness.beat(&owning("a", a.epoch, &all)).unwrap();
        harness.pass(Duration::from_secs(5));
    }
    assert_eq!(harness.beat(&owning("a", a.epoch, &all)), Err(ErrorCode::UnknownMemberId));
    assert_eq!(harness.beat(&owning("b", b.epoch, &[])).unwrap().assignment, Some(all));
}

#[test]
fn a_late_timer_does_not_keep_a_group_from_being_deleted() {
    let (mut harness, _) = setup(1, |_| {});
    harness.beat(&joining("a")).unwrap();
    harness.now.monotonic = harness.now.monotonic.after(Duration::from_secs(45));
    let waiter = harness.delete_group();
    assert_eq!(harness.answer(waiter), Some(Answer::DeleteGroup(ErrorCode::None)));
}

#[test]
fn responses_wait_for_earlier_records_and_fail_with_them() {
    let (mut harness, _) = setup(2, |_| {});
    harness.is_log_prompt = false;
    let (first, repeated) = (harness.send(Kind::Consumer, &joining("a")), harness.send(Kind::Consumer, &joining("a")));
    assert_eq!((harness.in_flight.len(), harness.answer(first), harness.answer(repeated)), (1, None, None));
    let later = harness.send(Kind::Consumer, &joining("b"));
    harness.flush_one();
    assert!(harness.answer(first).is_some() && harness.answer(repeated).is_some() && harness.answer(later).is_none());
    let mut actions = Vec::new();
    harness.shard.unload(ErrorCode::NotCoordinator, harness.now, &mut actions);
    harness.settle(actions);
    assert_eq!(harness.answer(later), Some(Answer::Heartbeat(Err(ErrorCode::NotCoordinator.into()))));
}

#[test]
fn a_static_member_hands_its_partitions_to_its_successor_without_a_rebalance() {
    let (mut harness, cluster) = setup(2, |_| {});
    let fixed = |heartbeat| MemberHeartbeat { instance_id: Some(Arc::from("pod")), ..heartbeat };
    let a = harness.beat(&fixed(joining("a"))).unwrap();
    assert_eq!(harness.beat(&fixed(joining("b"))), Err(ErrorCode::UnreleasedInstanceId));
    assert_eq!(harness.beat(&fixed(owning("a", -2, &[]))).unwrap().epoch, -2);
    harness.restart_compacted(100);
    let b = harness.beat(&fixed(joining("b"))).unwrap();
    assert_eq!((b.epoch, b.assignment), (a.epoch, Some(cluster.partitions("orders"))));
    assert_eq!(harness.beat(&fixed(owning("a", a.epoch, &[]))), Err(ErrorCode::FencedInstanceId));
    let waiter = harness.leave(&[("", Some("other")), ("", Some("pod"))]);
    assert_eq!(harness.answer(waiter), Some(Answer::Leave(vec![ErrorCode::UnknownMemberId, ErrorCode::None])));
}

#[test]
fn a_regular_expression_is_resolved_again_when_topics_change_or_its_result_is_old() {
    let (mut harness, cluster) = setup(1, |limits| limits.modern.regex_refresh_interval = Duration::from_secs(10));
    let pattern: Arc<str> = Arc::from("o.*");
    let resolved = |topics: &[&str]| {
        let topics = Some(topics.iter().copied().map(Arc::from).collect());
        Some(Resolved { pattern: Arc::clone(&pattern), topics, topics_version: cluster.topics_version() })
    };
    let join = MemberHeartbeat {
        topics: None,
        regex: Some(Arc::clone(&pattern)),
        resolved: resolved(&["orders"]),
        ..joining("a")
    };
    let epoch = harness.beat(&join).unwrap().epoch;
    let is_due =
        |harness: &Harness| harness.shard.unresolved_regex(GROUP, &owning("a", epoch, &[]), harness.now).is_some();
    assert!(!is_due(&harness));
    cluster.put("offers", 2);
    assert!(is_due(&harness));
    let grown = harness.beat(&MemberHeartbeat { resolved: resolved(&["offers", "orders"]), ..owning("a", epoch, &[]) });
    assert_eq!((grown.unwrap().assignment.unwrap().len(), is_due(&harness)), (3, false));
    harness.pass(Duration::from_secs(10));
    assert!(is_due(&harness));
    harness.beat(&owning("a", -1, &[])).unwrap();
    harness.delete_group();
    harness.restart_compacted(100);
    assert!(harness.shard.list().is_empty(), "the expression's record is deleted too");
}

#[test]
fn offsets_expire_only_after_the_group_has_been_empty_for_the_retention_time() {
    let (mut harness, cluster) = setup(1, |limits| limits.offsets_retention = Duration::from_secs(30));
    let epoch = harness.beat(&joining("a")).unwrap().epoch;
    harness.commit_partition("a", epoch, cluster.partitions("orders")[0]);
    for (seconds, committed) in [(40, Some(7)), (30, Some(7)), (5, None)] {
        harness.pass(Duration::from_secs(seconds));
        harness.expire_offsets();
        assert_eq!(harness.committed(), committed);
    }
    harness.restart_compacted(0);
    assert!(harness.shard.list().is_empty());
}

#[test]
fn a_share_group_admits_nobody_while_its_state_is_deleted() {
    let (mut harness, _) = setup(1, |limits| limits.offsets_retention = Duration::ZERO);
    let (group_id, waiter, mut actions) = (Arc::from(GROUP), harness.waiter(), Vec::new());
    harness.shard.change_share_topics(&group_id, ShareTopicsChange::Create, waiter, harness.now, &mut actions);
    harness.settle(actions);
    assert_eq!(harness.answer(waiter), Some(Answer::ShareTopics(Ok(1))));
    harness.expire_offsets();
    harness.restart_compacted(100);
    assert_eq!(harness.beat(&joining("a")), Err(ErrorCode::GroupIdNotFound));
    for (outcome, groups) in [(Err(ErrorCode::NotCoordinator), 1), (Ok(()), 0)] {
        let waiter = harness.delete_group();
        assert_eq!(harness.answer(waiter), Some(Answer::DeleteShareState));
        assert_eq!(harness.beat_as(Kind::Share, &joining("a")), Err(ErrorCode::CoordinatorNotAvailable));
        let mut actions = Vec::new();
        harness.shard.share_state_deleted(&group_id, outcome, waiter, &mut actions);
        harness.settle(actions);
        assert_eq!(harness.answer(waiter), Some(Answer::DeleteGroup(outcome.err().unwrap_or(ErrorCode::None))));
        assert_eq!(harness.shard.list().len(), groups);
    }
    harness.restart_compacted(0);
    assert_eq!(harness.shard.share_group(GROUP), Ok(None));
}

#[test]
fn a_restart_does_not_take_an_assigned_share_topic_for_a_new_one() {
    let (mut harness, cluster) = setup(1, |_| {});
    let member = MemberHeartbeat { topics: Some(vec!["later".into(), "orders".into()]), ..joining("a") };
    harness.beat_as(Kind::Share, &member).unwrap();
    let later = cluster.put("later", 1);
    harness.restart_compacted(0);
    assert_eq!(harness.shard.share_topic_ids(GROUP), [later]);
    assert_eq!(harness.shard.unstarted_share_topics(GROUP), [cluster.partitions("orders")[0].0]);
}

#[test]
fn a_long_list_of_initialized_share_partitions_is_written_once_for_many_fetches() {
    let (mut harness, cluster) = setup(1_000, |_| {});
    harness.beat_as(Kind::Share, &joining("a")).unwrap();
    for (topic_id, index) in cluster.partitions("orders") {
        let (waiter, mut actions) = (harness.waiter(), Vec::new());
        let change = ShareTopicsChange::Initialized(vec![(topic_id, "orders".to_owned(), vec![index])]);
        harness.shard.change_share_topics(&Arc::from(GROUP), change, waiter, harness.now, &mut actions);
        harness.settle(actions);
    }
    harness.pass(Duration::from_secs(1));
    assert!(harness.log.len() < 200, "{} records", harness.log.len());
    let Some(GroupRecord::Modern { record: ModernRecord::ShareTopics(Some(topics)), .. }) = harness.log.last() else {
        panic!("the list is not the last record");
    };
    assert_eq!(topics[0].partitions.len(), 1_000);
}

#[test]
fn a_thousand_members_settle_within_a_small_budget_with_few_records_each() {
    let memory = CoordinatorMemory::new(Some(POOL_OF_64_MB));
    let (mut harness, _) = setup(1_000, |limits| limits.memory = memory.clone());
    let mut members: Vec<_> = (0..1_000).map(|member| joining(&format!("{member:036}"))).collect();
    for _ in 0..4 {
        for member in &mut members {
            let answer = harness.beat(member).unwrap();
            (member.epoch, member.owned) = (answer.epoch, answer.assignment);
            harness.pass(Duration::from_millis(1));
        }
    }
    assert!(members.iter().all(|member| member.owned.as_ref().unwrap().len() == 1));
    assert_eq!(harness.described(Kind::Consumer).unwrap().state, "Stable");
    assert!(harness.log.len() < 10_000, "{} records", harness.log.len());
    let written = harness.log.len();
    members.iter().for_each(|member| drop(harness.beat(member).unwrap()));
    assert_eq!(harness.log.len(), written, "a stable group writes nothing");
    harness.pass(Duration::from_secs(60));
    harness.delete_group();
    assert_eq!(memory.stored.used(), 0);
}

#[test]
fn a_full_budget_refuses_new_members_and_partitions_but_keeps_the_group_working() {
    let memory = CoordinatorMemory::new(Some(100_000));
    let (mut harness, cluster) = setup(4, |limits| limits.memory = memory.clone());
    let refusal = (0..1_000).find_map(|member| harness.beat(&joining(&member.to_string())).err());
    assert_eq!(refusal, Some(ErrorCode::GroupMaxSizeReached));
    cluster.put("orders", 10_000);
    harness.beat(&joining("0")).unwrap();
    let group = harness.described(Kind::Consumer).unwrap();
    assert_eq!(group.members.iter().map(|member| member.target.len()).sum::<usize>(), 4);
    assert!(!memory.stored.is_exceeded());
}

#[test]
fn a_new_leader_forgets_the_offsets_of_topics_that_were_deleted_or_created_again() {
    let (mut harness, cluster) = setup(1, |limits| limits.is_replicated = true);
    let names = ["orders", "payments", "refunds"];
    let mut commit = harness.commit_request("", -1, 0);
    commit.offsets = names.map(|name| super::partition_offset(name, 0, 7, "")).into();
    commit.offsets.iter_mut().for_each(|offset| offset.committed.topic_id = cluster.put(&offset.topic, 1));
    harness.commit_with(commit);
    cluster.delete("payments");
    cluster.delete("refunds");
    cluster.put("refunds", 1);
    harness.restart();
    let offsets = names.map(|name| harness.shard.committed(GROUP, name, 0).map(|committed| committed.offset));
    assert_eq!(offsets, [Some(7), None, None]);
}
