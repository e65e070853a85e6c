//! Converts the records of consumer groups and share groups to and from Kafka's bytes.

use std::sync::Arc;

use bytes::Bytes;
use pillion_wire::codec::{decode_versioned, encode_versioned};
use pillion_wire::{DecodeError, EncodeError, Message};

use super::super::event::{MemberProtocol, duration_of_ms};
use super::super::record::GroupRecord;
use super::super::record_codec::{EncodedRecord, timeout_ms};
use super::record::{
    ClassicProfile, Current, Kind, MemberState, ModernRecord, Partition, Profile, ShareTopic, Subscription, by_topic,
    sorted,
};
use super::schema::{self, ClassicTag, TopicPartitions};

const CONSUMER_EPOCH: i16 = 3;
const CONSUMER_LEGACY_TOPICS: i16 = 4;
const CONSUMER_MEMBER: i16 = 5;
const CONSUMER_ASSIGNMENT_EPOCH: i16 = 6;
const CONSUMER_TARGET: i16 = 7;
const CONSUMER_CURRENT: i16 = 8;
const SHARE_MEMBER: i16 = 10;
const SHARE_EPOCH: i16 = 11;
const SHARE_ASSIGNMENT_EPOCH: i16 = 12;
const SHARE_TARGET: i16 = 13;
const SHARE_CURRENT: i16 = 14;
const SHARE_TOPICS: i16 = 15;
const CONSUMER_REGEX: i16 = 16;

/// The bytes of a record.
///
/// # Errors
/// When a text is longer than the format allows.
pub(crate) fn encode(group_id: &str, kind: Kind, record: &ModernRecord) -> Result<EncodedRecord, EncodeError> {
    let either = |consumer, share| if kind == Kind::Consumer { consumer } else { share };
    let (record_type, entry, value) = match record {
        ModernRecord::Epoch(epoch) if kind == Kind::Share => {
            let value = epoch.map(|(epoch, metadata_hash)| schema::ShareGroupMetadataValue { epoch, metadata_hash });
            (SHARE_EPOCH, None, value.map(bytes))
        }
        ModernRecord::Epoch(epoch) => (CONSUMER_EPOCH, None, epoch.map(epoch_bytes)),
        ModernRecord::AssignmentEpoch(epoch) => {
            (either(CONSUMER_ASSIGNMENT_EPOCH, SHARE_ASSIGNMENT_EPOCH), None, epoch.map(epoch_bytes))
        }
        ModernRecord::Member(id, profile) => {
            (either(CONSUMER_MEMBER, SHARE_MEMBER), Some(id), profile.as_ref().map(|one| profile_bytes(kind, one)))
        }
        ModernRecord::Target(id, target) => {
            let value = target.as_ref().map(|target| without_epochs(target.iter().copied()));
            let value = value.map(|topic_partitions| bytes(schema::TargetAssignmentMemberValue { topic_partitions }));
            (either(CONSUMER_TARGET, SHARE_TARGET), Some(id), value)
        }
        ModernRecord::Current(id, current) => {
            (either(CONSUMER_CURRENT, SHARE_CURRENT), Some(id), current.as_ref().map(|one| current_bytes(kind, one)))
        }
        ModernRecord::Regex(pattern, resolved) => {
            let value = resolved.as_ref().map(|(topics, timestamp)| schema::ConsumerGroupRegularExpressionValue {
                topics: strings(topics),
                version: 0,
                timestamp: *timestamp,
            });
            (CONSUMER_REGEX, Some(pattern), value.map(bytes))
        }
        ModernRecord::ShareTopics(topics) => (SHARE_TOPICS, None, topics.as_deref().map(share_topics_bytes)),
        ModernRecord::LegacyTopics => (CONSUMER_LEGACY_TOPICS, None, None),
    };
    let group_id = group_id.to_owned();
    let key = match entry {
        Some(entry) => encode_versioned(&schema::EntryKey { group_id, entry: entry.to_string() }, record_type)?,
        None => encode_versioned(&schema::GroupKey { group_id }, record_type)?,
    };
    Ok(EncodedRecord { key, value: value.transpose()? })
}

/// Decodes a record; `None` if its type belongs to neither kind of group.
///
/// # Errors
/// When the key or the value does not follow its schema.
pub(crate) fn decode(record_type: i16, key: &Bytes, value: Option<&Bytes>) -> Result<Option<GroupRecord>, DecodeError> {
    let entry = || decode_versioned::<schema::EntryKey>(key).map(|(_, key)| Arc::from(key.entry));
    let epoch = |value: schema::EpochValue| (value.epoch, value.detail);
    let record = match record_type {
        CONSUMER_EPOCH => ModernRecord::Epoch(read(value, epoch)?),
        SHARE_EPOCH => ModernRecord::Epoch(read(value, |value: schema::ShareGroupMetadataValue| {
            (value.epoch, value.metadata_hash)
        })?),
        CONSUMER_ASSIGNMENT_EPOCH | SHARE_ASSIGNMENT_EPOCH => ModernRecord::AssignmentEpoch(read(value, epoch)?),
        CONSUMER_MEMBER => ModernRecord::Member(entry()?, read(value, consumer_profile)?),
        SHARE_MEMBER => ModernRecord::Member(entry()?, read(value, share_profile)?),
        CONSUMER_TARGET | SHARE_TARGET => {
            let target = |value: schema::TargetAssignmentMemberValue| {
                with_epochs(value.topic_partitions, 0).iter().map(|(partition, _)| *partition).collect()
            };
            ModernRecord::Target(entry()?, read(value, target)?)
        }
        CONSUMER_CURRENT => ModernRecord::Current(entry()?, read(value, consumer_current)?),
        SHARE_CURRENT => ModernRecord::Current(entry()?, read(value, share_current)?),
        CONSUMER_REGEX => {
            let resolved = |value: schema::ConsumerGroupRegularExpressionValue| (names(value.topics), value.timestamp);
            ModernRecord::Regex(entry()?, read(value, resolved)?)
        }
        SHARE_TOPICS => ModernRecord::ShareTopics(read(value, share_topics)?),
        CONSUMER_LEGACY_TOPICS => ModernRecord::LegacyTopics,
        _ => return Ok(None),
    };
    let kind = if (SHARE_MEMBER..=SHARE_TOPICS).contains(&record_type) { Kind::Share } else { Kind::Consumer };
    let group_id = match record {
        ModernRecord::Member(..) | ModernRecord::Target(..) | ModernRecord::Current(..) | ModernRecord::Regex(..) => {
            decode_versioned::<schema::EntryKey>(key)?.1.group_id
        }
        _ => decode_versioned::<schema::GroupKey>(key)?.1.group_id,
    };
    Ok(Some(GroupRecord::Modern { group_id: Arc::from(group_id), kind, record }))
}

fn bytes(value: impl Message) -> Result<Bytes, EncodeError> {
    encode_versioned(&value, 0)
}

fn read<M: Message, T>(value: Option<&Bytes>, convert: impl FnOnce(M) -> T) -> Result<Option<T>, DecodeError> {
    Ok(value.map(decode_versioned).transpose()?.map(|(_, value)| convert(value)))
}

fn strings(names: &[Arc<str>]) -> Vec<String> {
    names.iter().map(ToString::to_string).collect()
}

fn names(strings: Vec<String>) -> Vec<Arc<str>> {
    sorted(strings.into_iter().map(Arc::from))
}

fn epoch_bytes((epoch, detail): (i32, i64)) -> Result<Bytes, EncodeError> {
    bytes(schema::EpochValue { epoch, detail })
}

fn profile_bytes(kind: Kind, profile: &Profile) -> Result<Bytes, EncodeError> {
    let text = |text: &Option<Arc<str>>| text.as_deref().map(str::to_owned);
    let (client_id, client_host) = (profile.client_id.to_string(), profile.client_host.to_string());
    let (rack_id, subscribed_topic_names) = (text(&profile.rack_id), strings(&profile.subscription.topics));
    if kind == Kind::Share {
        return bytes(schema::ShareGroupMemberMetadataValue {
            rack_id,
            client_id,
            client_host,
            subscribed_topic_names,
        });
    }
    let protocol =
        |one: &MemberProtocol| schema::ClassicProtocol { name: one.name.to_string(), metadata: one.metadata.clone() };
    let classic = |classic: &ClassicProfile| schema::ClassicMemberMetadata {
        session_timeout_ms: timeout_ms(classic.session_timeout),
        supported_protocols: classic.protocols.iter().map(protocol).collect(),
    };
    bytes(schema::ConsumerGroupMemberMetadataValue {
        instance_id: text(&profile.instance_id),
        rack_id,
        client_id,
        client_host,
        subscribed_topic_names,
        subscribed_topic_regex: Some(text(&profile.subscription.regex).unwrap_or_default()),
        rebalance_timeout_ms: profile.rebalance_timeout_ms,
        server_assignor: text(&profile.assignor),
        classic_member_metadata: profile.classic.as_ref().map(classic).map_or(ClassicTag::Null, ClassicTag::Present),
    })
}

fn consumer_profile(value: schema::ConsumerGroupMemberMetadataValue) -> Box<Profile> {
    // The bytes are copied, so that a member does not keep its whole batch in memory.
    let protocol = |one: schema::ClassicProtocol| MemberProtocol {
        name: Arc::from(one.name),
        metadata: Bytes::copy_from_slice(&one.metadata),
    };
    let classic = match value.classic_member_metadata {
        ClassicTag::Present(classic) => Some(ClassicProfile {
            session_timeout: duration_of_ms(classic.session_timeout_ms),
            protocols: classic.supported_protocols.into_iter().map(protocol).collect(),
        }),
        ClassicTag::Absent | ClassicTag::Null => None,
    };
    let regex = value.subscribed_topic_regex.filter(|pattern| !pattern.is_empty()).map(Arc::from);
    Box::new(Profile {
        instance_id: value.instance_id.map(Arc::from),
        rack_id: value.rack_id.map(Arc::from),
        client_id: Arc::from(value.client_id),
        client_host: Arc::from(value.client_host),
        subscription: Arc::new(Subscription { topics: names(value.subscribed_topic_names), regex }),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        assignor: value.server_assignor.map(Arc::from),
        classic,
    })
}

fn share_profile(value: schema::ShareGroupMemberMetadataValue) -> Box<Profile> {
    Box::new(Profile {
        rack_id: value.rack_id.map(Arc::from),
        client_id: Arc::from(value.client_id),
        client_host: Arc::from(value.client_host),
        subscription: Arc::new(Subscription { topics: names(value.subscribed_topic_names), regex: None }),
        ..Profile::default()
    })
}

fn without_epochs(partitions: impl Iterator<Item = Partition>) -> Vec<TopicPartitions> {
    let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions, assignment_epochs: None };
    by_topic(partitions).into_iter().map(topic).collect()
}

/// Records from before Kafka 4.3 have no assignment epochs, and their partitions count as assigned in `member_epoch`.
fn with_epochs(topics: Vec<TopicPartitions>, member_epoch: i32) -> Arc<[(Partition, i32)]> {
    let partitions = topics.into_iter().flat_map(|topic| {
        let epochs = topic.assignment_epochs.into_iter().flatten().chain(std::iter::repeat(member_epoch.max(0)));
        topic.partitions.into_iter().map(move |index| (topic.topic_id, index)).zip(epochs)
    });
    let mut partitions = sorted(partitions);
    partitions.dedup_by_key(|(partition, _)| *partition);
    partitions.into()
}

fn current_bytes(kind: Kind, current: &Current) -> Result<Bytes, EncodeError> {
    let (member_epoch, previous_member_epoch, state) = (current.epoch, current.previous_epoch, current.state as i8);
    if kind == Kind::Share {
        let assigned_partitions = without_epochs(current.assigned_partitions());
        return bytes(schema::ShareGroupCurrentMemberAssignmentValue {
            member_epoch,
            previous_member_epoch,
            state,
            assigned_partitions,
        });
    }
    let topics = |assignment: &[(Partition, i32)]| {
        let topic = |run: &[(Partition, i32)]| TopicPartitions {
            topic_id: run[0].0.0,
            partitions: run.iter().map(|((_, index), _)| *index).collect(),
            assignment_epochs: Some(run.iter().map(|(_, epoch)| *epoch).collect()),
        };
        assignment.chunk_by(|((one, _), _), ((other, _), _)| one == other).map(topic).collect()
    };
    bytes(schema::ConsumerGroupCurrentMemberAssignmentValue {
        member_epoch,
        previous_member_epoch,
        state,
        assigned_partitions: topics(&current.assigned),
        partitions_pending_revocation: topics(&current.revoking),
    })
}

fn consumer_current(value: schema::ConsumerGroupCurrentMemberAssignmentValue) -> Current {
    Current {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        // A member in an unknown state is reconciled again.
        state: match value.state {
            0 => MemberState::Stable,
            1 => MemberState::Unrevoked,
            _ => MemberState::Unreleased,
        },
        assigned: with_epochs(value.assigned_partitions, value.member_epoch),
        revoking: with_epochs(value.partitions_pending_revocation, value.member_epoch),
    }
}

fn share_current(value: schema::ShareGroupCurrentMemberAssignmentValue) -> Current {
    Current {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        assigned: with_epochs(value.assigned_partitions, 0),
        ..Current::default()
    }
}

fn share_topics_bytes(topics: &[ShareTopic]) -> Result<Bytes, EncodeError> {
    let topic = |topic: &ShareTopic| schema::TopicPartitionsInfo {
        topic_id: topic.id,
        topic_name: topic.name.clone(),
        partitions: topic.partitions.clone(),
    };
    let initialized_topics = topics.iter().map(topic).collect();
    bytes(schema::ShareGroupStatePartitionMetadataValue { initialized_topics, ..Default::default() })
}

fn share_topics(value: schema::ShareGroupStatePartitionMetadataValue) -> Vec<ShareTopic> {
    let topic = |topic: schema::TopicPartitionsInfo| ShareTopic {
        id: topic.topic_id,
        name: topic.topic_name,
        partitions: sorted(topic.partitions),
    };
    value.initialized_topics.into_iter().map(topic).collect()
}
