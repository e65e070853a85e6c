use super::*;

const REQUESTS: [u8; 21] = [0, 0, 0, 5, 0, 0, 1, 2, 3, 0, 0, 0, 2, 0, 26, 0, 0, 0, 2, 0, 0];

#[test]
fn requests_are_counted_however_they_are_split() {
    for size in 1..=REQUESTS.len() {
        let (mut frames, mut requests) = (Frames::default(), BTreeMap::new());
        REQUESTS.chunks(size).for_each(|chunk| frames.count(chunk, &mut requests));
        assert_eq!(requests, BTreeMap::from([(0, 2), (26, 1)]));
    }
}

#[test]
fn bytes_are_delayed_and_survive_the_senders_close() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = Proxy::start(server.local_addr().unwrap(), Protocol::Kafka).unwrap();
    proxy.set_round_trip(Duration::from_millis(40));
    let (begun, mut received) = (Instant::now(), Vec::new());
    TcpStream::connect(proxy.address).unwrap().write_all(&REQUESTS).unwrap();
    server.accept().unwrap().0.read_to_end(&mut received).unwrap();
    assert_eq!(received, REQUESTS);
    assert!(begun.elapsed() >= Duration::from_millis(20));
}
