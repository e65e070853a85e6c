use std::fs;

use super::*;

#[test]
fn only_a_synced_kafka_flushes_each_batch() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    // A formatted directory needs no Java.
    fs::create_dir(folder.join("data")).unwrap();
    fs::write(folder.join("data/meta.properties"), "").unwrap();
    let of = |durability| {
        let addresses = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        command(&Kafka::Classpath(String::new()), folder, addresses, durability, &[("a.setting", "7")]).unwrap();
        fs::read_to_string(folder.join("server.properties")).unwrap().replace(folder.to_str().unwrap(), "")
    };
    assert!(of(Durability::Synced).contains("\nlog.flush.interval.messages=1\n"));
    assert!(!of(Durability::Written).contains("flush"));
    assert!(of(Durability::Written).contains("\nlog.dirs=/data\n"));
    assert!(of(Durability::Written).contains("\nlisteners=PLAINTEXT://127.0.0.1:1,CONTROLLER://127.0.0.1:2\n"));
    assert!(of(Durability::Written).ends_with("\na.setting=7\n"));
}
