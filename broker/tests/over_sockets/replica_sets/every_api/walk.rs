//! Compares a follower's responses with the leader's.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::{RangeBounds, RangeInclusive};

use pillion_wire::messages::ApiVersionsRequest;
use pillion_wire::messages::create_acls::AclCreation;
use pillion_wire::{ErrorCode, Request};
use uuid::Uuid;

use super::{EXEMPT, SETTINGS, cases, denial, errors, logged_in, set_acls};
use crate::replica_sets::clients::STABLE;
use crate::replica_sets::set::Set;
use crate::support::{Client, create_topic};

/// The APIs that a follower refuses with NOT_LEADER_OR_FOLLOWER. The cases of WriteTxnMarkers, ShareFetch and
/// ShareAcknowledge name no partition that exists, so `clients.rs` has those.
const NOT_LEADER: &str = "DeleteRecords Fetch ListOffsets OffsetForLeaderEpoch Produce";
const NOT_COORDINATOR: &str = "AddOffsetsToTxn AddPartitionsToTxn AlterShareGroupOffsets ConsumerGroupDescribe \
    ConsumerGroupHeartbeat DeleteGroups DeleteShareGroupOffsets DescribeGroups DescribeShareGroupOffsets \
    DescribeTransactions EndTxn Heartbeat InitProducerId JoinGroup LeaveGroup OffsetCommit OffsetDelete OffsetFetch \
    ShareGroupDescribe ShareGroupHeartbeat SyncGroup TxnOffsetCommit";
/// The APIs that show a coordinator's state, which a follower does not have.
const UNLISTED: [&str; 4] = ["DescribeTransactions", "ListGroups", "ListTransactions", "OffsetFetch"];

pub(super) struct Walk {
    /// A super user on the leader.
    pub(super) admin: Client,
    /// A user on the follower.
    alice: Client,
    pub(super) topic_id: Uuid,
    advertised: BTreeMap<i16, RangeInclusive<i16>>,
    covered: BTreeSet<(i16, i16)>,
    refused: BTreeMap<i64, BTreeSet<&'static str>>,
}

/// The error with which a follower sends a client to the leader, if the response has one.
fn refusal(response: &impl Debug) -> Option<i64> {
    let refusals = [ErrorCode::NotLeaderOrFollower, ErrorCode::NotCoordinator].map(|code| i64::from(code.code()));
    errors(response).into_iter().find(|code| refusals.contains(code))
}

impl Walk {
    pub(super) fn needs<R: Request<Response: Debug> + Debug>(
        &mut self,
        acls: &[AclCreation],
        request: impl Fn(i16) -> R,
    ) {
        self.needs_in(.., acls, request);
    }

    /// Without one of `acls`, the follower denies the request. It may refuse it first, except for the first ACL. With
    /// all of them, it refuses it or returns the leader's errors.
    pub(super) fn needs_in<R: Request<Response: Debug> + Debug>(
        &mut self,
        versions: impl RangeBounds<i16>,
        acls: &[AclCreation],
        request: impl Fn(i16) -> R,
    ) {
        let versions = self.cover::<R>(versions);
        for (index, missing) in acls.iter().enumerate() {
            set_acls(&mut self.admin, &[&acls[..index], &acls[index + 1..]].concat());
            for &version in &versions {
                let response = self.alice.call(&request(version), version);
                let is_denied = errors(&response).contains(&denial(missing));
                assert!(
                    is_denied || (index > 0 && refusal(&response).is_some()),
                    "{version} {missing:?}: {response:?}"
                );
            }
        }
        set_acls(&mut self.admin, acls);
        for version in versions {
            let response = self.alice.call(&request(version), version);
            let expected = errors(&self.admin.call(&request(version), version));
            if let Some(code) = refusal(&response) {
                self.refused.entry(code).or_default().insert(R::API);
            } else if !format!("{:?}", request(version)).contains("resource_type: 8") {
                // Only the loggers of node 1 differ, which no other node has.
                assert_eq!(errors(&response), expected, "{version}: {response:?}");
            }
        }
    }

    /// The follower shows `text` only with the last of `acls`, and never if it belongs to a coordinator.
    pub(super) fn hides<R: Request<Response: Debug>>(
        &mut self,
        versions: impl RangeBounds<i16>,
        text: &str,
        acls: &[AclCreation],
        request: impl Fn(i16) -> R,
    ) {
        let versions = self.cover::<R>(versions);
        for (granted, is_shown) in [(&acls[..acls.len() - 1], false), (acls, !UNLISTED.contains(&R::API))] {
            set_acls(&mut self.admin, granted);
            for &version in &versions {
                let response = self.alice.call(&request(version), version);
                assert_eq!(format!("{response:?}").contains(text), is_shown, "{version} {granted:?}: {response:?}");
            }
        }
    }

    fn cover<R: Request>(&mut self, wanted: impl RangeBounds<i16>) -> Vec<i16> {
        let versions = self.advertised[&R::KEY].clone().filter(|version| wanted.contains(version));
        self.covered.extend(versions.clone().map(|version| (R::KEY, version)));
        versions.filter(|version| R::VERSIONS.contains(version)).collect()
    }
}

#[test]
fn a_follower_answers_forwards_or_refuses_every_api_and_leaks_nothing() {
    let mut set =
        Set::new(&[&SETTINGS[..], &STABLE, &[("cluster.size", "2"), ("auto.create.topics.enable", "false")]].concat());
    set.start(1);
    let mut admin = logged_in(set.leader_client(), "admin");
    let topic_id = create_topic(&mut admin, "orders", 1, &[("retention.ms", "-1")]);
    set.start(2);
    set.await_in_sync(&[1, 2]);
    let mut alice = logged_in(set.client(2), "alice");
    let advertised = alice.call(&ApiVersionsRequest::default(), 0).api_keys;
    let advertised = advertised.iter().map(|api| (api.api_key, api.min_version..=api.max_version)).collect();

    let mut walk = Walk { admin, alice, topic_id, advertised, covered: BTreeSet::new(), refused: BTreeMap::new() };
    cases::run(&mut walk);

    let required = walk.advertised.iter().filter(|(key, _)| !EXEMPT.contains(key));
    let required = required.flat_map(|(key, versions)| versions.clone().map(|version| (*key, version)));
    assert_eq!(required.collect::<BTreeSet<_>>(), walk.covered);
    for (code, expected) in [(ErrorCode::NotLeaderOrFollower, NOT_LEADER), (ErrorCode::NotCoordinator, NOT_COORDINATOR)]
    {
        assert_eq!(walk.refused[&code.code().into()], expected.split_whitespace().collect(), "{code}");
    }
    set.await_equal_replicas();
}
