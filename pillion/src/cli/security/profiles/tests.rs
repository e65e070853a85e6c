//! Reading and writing the file of profiles.

use super::*;

fn read(bytes: &[u8]) -> Result<Profiles> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    Profiles::read(file.path())
}

fn pairs(settings: &[(&str, &str)]) -> Vec<(String, String)> {
    settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn a_file_that_was_edited_by_hand_is_read() {
    for text in [
        "current = 'a'\n[profiles.a]\n'bootstrap.servers' = 'one:9092,two:1'\n",
        "\u{feff}current = \"a\"\r\n\r\n[profiles.a] # staging\r\nbootstrap.servers = \" one , two:1 \"",
        "current = 'a'\n[profiles.a.bootstrap]\nservers = ['one', 'two:1']\n",
    ] {
        let profiles = read(text.as_bytes()).unwrap();
        assert_eq!(profiles.current().unwrap().unwrap().bootstrap(), "one:9092,two:1", "{text}");
    }
}

#[test]
fn an_error_names_the_cause_and_no_secret() {
    for (line, expected) in [
        ("sasl.password = hunter2", "line 3"),
        ("sasl.password = 1234567", "put its value in quotes"),
        ("sasl.passwordhunter2 = ''", "not a setting of a profile"),
        ("sasl.usrname = 'hunter2'", "sasl.usrname"),
        ("sasl.jaas.config = 'hunter2'", "sasl.jaas.config"),
        ("'bootstrap.servers' = 'b'", "set twice"),
        ("[profiles.b]\nbootstrap.servers = 'me:hunter2@host'", "cannot have a user"),
        ("[profiles.b]\nbootstrap.servers = 'a:1/b:2'", "separated by commas"),
        ("[profiles.b]", "has no bootstrap.servers"),
        ("[hunter2]", "expected only"),
    ] {
        let text = format!("[profiles.a]\nbootstrap.servers = 'a'\n{line}\n");
        let error = format!("{:#}", read(text.as_bytes()).err().expect(line));
        assert!(error.contains(expected) && !error.contains("hunter2") && !error.contains("1234567"), "{error}");
    }
}

#[test]
fn settings_survive_a_round_trip_and_a_newer_one_replaces_its_synonym() {
    let password = "a \"b\" 'c' \\ # é\n";
    let mut profiles = Profiles::default();
    let settings = [
        ("bootstrap.servers", "a"),
        ("security.protocol", "SASL_SSL"),
        ("sasl.mechanisms", "PLAIN"),
        ("sasl.username", "me"),
        ("sasl.password", password),
        ("ssl.ca.location", "ca.pem"),
    ];
    profiles.set("a", pairs(&settings), &[]).unwrap();
    profiles.set("a", pairs(&[("sasl.mechanism", "SCRAM-SHA-256")]), &[]).unwrap();
    let profiles = read(profiles.to_toml().as_bytes()).unwrap();
    let profile = profiles.get("a").unwrap();
    assert_eq!(profile.settings["sasl.password"], password);
    assert!(Path::new(&profile.settings["ssl.ca.location"]).is_absolute());
    assert_eq!(profile.security().unwrap().mechanism().unwrap().name(), "SCRAM-SHA-256");
    assert!(profile.shown().any(|shown| shown == ("sasl.password", HIDDEN.to_owned())));
}
