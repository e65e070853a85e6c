//! Members that use the consumer protocol (KIP-848).

use super::*;

fn join(client: &Client, config: GroupConfig) -> Member {
    Member::start_with(client, config, GroupProtocol::Consumer)
}

fn assert_each_read_once(members: &[Member], count: u64) {
    for values in by_partition(members).values_mut() {
        values.sort_by_key(|value| value.parse::<u64>().unwrap());
        assert_eq!(*values, numbers(0..count));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_move_incrementally_and_no_record_is_read_twice() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let (topic, group) = (new_topic(&client, "consumer-protocol", 6).await, unique("group"));
    produce(&client, &topic, 6, 0..20).await;
    let mut members = vec![join(&client, config(&group, &topic))];
    poll_until(&mut members, |members| read(members) == 120).await;

    members.extend([join(&client, config(&group, &topic)), join(&client, config(&group, &topic))]);
    poll_until(&mut members, |members| {
        assert!(members[0].held.len() >= 2, "partitions that stay are never revoked");
        sizes(members) == [2, 2, 2]
    })
    .await;
    produce(&client, &topic, 6, 20..40).await;
    poll_until(&mut members, |members| read(members) >= 240).await;
    assert_each_read_once(&members, 40);
    let described = client.admin().describe_group(&group).await.unwrap();
    assert_eq!((described.kind(), described.members.len()), ("consumer", 3));

    let Member { consumer, .. } = members.remove(0);
    consumer.commit().await.unwrap();
    consumer.close().await.unwrap();
    assert_eq!(client.admin().describe_group(&group).await.unwrap().members.len(), 2);
    poll_until(&mut members, |members| sizes(members) == [3, 3]).await;
    client.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_classic_group_migrates_and_returns_while_it_is_read() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let (topic, group) = (new_topic(&client, "consumer-migration", 4).await, unique("group"));
    let classic = || Member::start(&client, GroupConfig { assignors: vec![Assignor::Range], ..config(&group, &topic) });
    let kind = async || client.admin().describe_group(&group).await.unwrap().kind();
    produce(&client, &topic, 4, 0..10).await;
    let mut members = vec![classic()];
    poll_until(&mut members, |members| read(members) == 40).await;
    assert_eq!(kind().await, "classic");

    members.push(join(&client, config(&group, &topic)));
    poll_until(&mut members, |members| sizes(members) == [2, 2]).await;
    assert_eq!(kind().await, "consumer");
    produce(&client, &topic, 4, 10..20).await;
    poll_until(&mut members, |members| read(members) >= 80).await;
    assert_each_read_once(&members, 20);

    members.remove(1).consumer.close().await.unwrap();
    poll_until(&mut members, |members| sizes(members) == [4]).await;
    assert_eq!(kind().await, "classic");
    client.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_static_member_keeps_its_partitions_and_a_duplicate_is_refused() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let (topic, group) = (new_topic(&client, "consumer-static", 4).await, unique("group"));
    let named =
        |name: &str| join(&client, GroupConfig { group_instance_id: Some(name.to_owned()), ..config(&group, &topic) });
    let mut members = vec![named("one"), named("two")];
    poll_until(&mut members, |members| sizes(members) == [2, 2]).await;
    let error = named("two").consumer.poll(PATIENCE).await.unwrap_err();
    assert!(matches!(error, GroupError::InstanceFenced), "{error}");

    let (held, events) = (members[1].held.clone(), members[0].events.clone());
    members.remove(1).consumer.close().await.unwrap();
    members.push(named("two"));
    poll_until(&mut members, |members| sizes(members) == [2, 2]).await;
    assert_eq!((&members[1].held, &members[0].events), (&held, &events));
    client.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_not_polled_leaves_and_joins_again() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let (topic, group) = (new_topic(&client, "consumer-overdue", 1).await, unique("group"));
    let max_poll_interval = Duration::from_millis(500);
    let mut members = vec![join(&client, GroupConfig { max_poll_interval, ..config(&group, &topic) })];
    poll_until(&mut members, |members| sizes(members) == [1]).await;
    members.push(join(&client, config(&group, &topic)));
    poll_until(&mut members[1..], |members| sizes(members) == [1]).await;
    members.remove(1).consumer.close().await.unwrap();
    poll_until(&mut members, |members| members[0].events.ends_with(&["lost", "assigned"])).await;
    client.shutdown().await;
}
