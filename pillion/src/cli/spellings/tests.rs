//! Other tools' command lines parse to the same arguments as pillion's, or get a pointer.

use crate::cli::CommandLine;

fn parse(line: &str) -> Result<String, String> {
    let arguments = ["pillion"].into_iter().chain(line.split(' ')).map(Into::into).collect();
    CommandLine::parse_arguments(arguments).map(|parsed| format!("{parsed:?}")).map_err(|error| error.to_string())
}

#[test]
fn spellings_of_other_tools_are_translated() {
    for (foreign, own) in [
        ("topics ls --brokers h:1 --format json", "topic list -b h:1 -J"),
        ("-b h:1 -J topic list", "topic list -b h:1 -J"),
        ("topic consume t -n 3 -g g --offset end", "consume t -n 3 -G g --from end"),
        ("topic produce t -k 1", "produce t -k 1"),
        ("topic create t --replicas 3 --topic-config a=b", "topic create t -r 3 -c a=b"),
        ("topic alter-config t --set a=b --delete c", "topic alter t --set a=b --unset c"),
        ("group lag g", "group describe g"),
        ("-b h:1 -t t -C -o -5 -c 2 -e -q", "consume t -b h:1 --from -5 -n 2 -e"),
        ("-P -b h:1 -t t -K :", "produce t -b h:1 -K :"),
        ("-L -b h:1", "topic list -b h:1"),
        ("kafka-topics.sh --bootstrap-server h:1 --topic t --create --partitions 3", "topic create t -p 3 -b h:1"),
        ("topic --delete --topic=t", "topic delete t"),
        (
            "consume --topic t --from-beginning --max-messages=1 --isolation-level read_committed",
            "consume t -n 1 --read-committed",
        ),
        ("kafka-console-producer --broker-list h:1 --topic t --request-required-acks 1", "produce t -b h:1 --acks 1"),
        ("kafka-consumer-groups.sh --describe --group g --members", "group describe g"),
        ("group --reset-offsets --group g --topic t --to-earliest", "group reset-offsets g --topic t --to start"),
        (
            "group reset-offsets g --all-topics --by-duration PT2H --execute",
            "group reset-offsets g --all-topics --ago 2h --execute",
        ),
        ("consume -t t -- --topic", "consume t -- --topic"),
    ] {
        assert_eq!(parse(foreign), Ok(parse(own).unwrap()), "{foreign}");
    }
}

#[test]
fn a_spelling_without_an_equivalent_gets_a_pointer() {
    for (foreign, pointer) in [
        ("group seek g --to start", "pillion group reset-offsets"),
        ("topic add-partitions t --num 2", "--partitions TOTAL"),
        ("cluster info", "pillion status"),
        ("-b h:1 cluster info", "pillion status"),
        ("kafka-configs.sh --describe", "pillion topic alter"),
        ("consume --topic t --property print.key=true", "--format"),
        ("topic list --zookeeper h:2181", "-b HOST:PORT"),
    ] {
        let error = parse(foreign).unwrap_err();
        assert!(error.contains("tip: use ") && error.contains(pointer), "{foreign}: {error}");
    }
}

#[test]
fn two_actions_are_refused() {
    for line in [
        "topic --list --delete --topic t",
        "group --describe --delete --group g",
        "topic --describe --delete --topic t",
    ] {
        assert!(parse(line).is_err(), "{line}");
    }
}
